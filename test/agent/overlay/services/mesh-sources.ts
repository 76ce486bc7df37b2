/** A network with the option `mesh`, to which the host `a` is attached. */
import type { MeshSources } from '../../../../agent/overlay/ports/mesh-networks.ts';

export const BLUE = { id: 'blue', index: 3, name: 'blue', vni: 100, encrypted: false };
const MADE = { subnet6: '', labels: { 'overlayd.mesh': 'true' } };
export const MESH = {
  self: 'a',
  networks: [
    { id: 'blue', aliases: [], value: { name: 'blue', subnet: '10.0.0.0/24', gateway: '', made: MADE } },
  ],
  joined: { list: () => [BLUE], passive: () => [] },
  services: [],
  endpoints: [],
} as unknown as Omit<MeshSources, 'view'>;
