/** The networks that a packet may be on, with their subnets. */
import type { NetworkDefinitions } from '../networks/definitions.ts';
import type { JoinedNetwork } from '../networks/joined.ts';
import type { PassiveNetwork } from '../networks/passive.ts';
import type { ExplainNetwork } from './legs.ts';

export function explainNetworks(
  joined: readonly JoinedNetwork[],
  passive: readonly PassiveNetwork[],
  definitions: Pick<NetworkDefinitions, 'find'>,
): ExplainNetwork[] {
  const read = passive.map(({ index, definition }) => ({ ...definition, index, subnet: undefined }));
  return [...joined, ...read].map(({ index, id, name, vni, encrypted, subnet }) => {
    const { subnet: ipv4 = subnet, subnet6 } = definitions.find(id) ?? {};
    return { index, name, vni, encrypted, subnets: present(ipv4, subnet6) };
  });
}

function present(...subnets: readonly (string | undefined)[]): string[] {
  return subnets.filter((subnet) => subnet !== undefined && subnet !== '') as string[];
}
