/** A project on host a of a cluster with the hosts a and b. */
import type { ClusterHost, ClusterNetwork, Deployment } from '../../../../agent/clients/compose/cluster.ts';
import type { EngineNetworks } from '../../../../agent/clients/compose/engine-networks.ts';
import { placed } from './projects.ts';
import type { Services } from './projects.ts';

export interface Situation {
  readonly top?: object;
  /** The network `shop`, which always exists. */
  readonly shop?: Partial<ClusterNetwork>;
  readonly b?: Partial<ClusterHost>;
  readonly engine?: EngineNetworks;
}

const SUBNET = '10.1.0.0/20';
const SHOP: ClusterNetwork = {
  id: '1',
  name: 'shop',
  vni: 7,
  mtu: 1450,
  subnet: SUBNET,
  encrypted: false,
  internal: false,
  labels: {},
  createdBy: 'a',
  services: [],
};

export function deploymentOf(definitions: Services, { top, shop, b, engine }: Situation): Deployment {
  const self = { name: 'a', isDown: false };
  const hosts = [self, { name: 'b', isDown: false, ...b }];
  return {
    ...placed(definitions, top),
    projectName: 'shop',
    cluster: { self, hosts, networkNames: ['shop'], subnets: [SUBNET] },
    existing: new Map([['shop', { ...SHOP, ...shop }]]),
    engine: engine ?? { byName: new Map() },
  };
}
