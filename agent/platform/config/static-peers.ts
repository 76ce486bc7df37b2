import { parseMac } from '../../../proto/state/values/mac.ts';
import type { StaticPeer } from '../../../proto/view/rows.ts';
import type { RunConfig } from './run-config.ts';

/** Static peers in the form that the forwarding view takes. */
export function staticPeersOf(config: RunConfig): StaticPeer[] {
  return config.staticPeers.flatMap(({ ip, network, macs }) => {
    const vni = config.networks.find(({ name }) => name === network)?.vni;
    return vni === undefined ? [] : [{ addr: ip, port: config.dataPort, vni, macs: macs.map(parseMac) }];
  });
}
