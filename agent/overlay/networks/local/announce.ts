import { TABLE, type StateNode } from '../../../../proto/state/interface.ts';
import { encodeInterest, interestKey } from '../../../../proto/state/values/interest.ts';
import { encodeNetwork, networkKey } from '../../../../proto/state/values/network.ts';
import { encodeVtep, vtepKey } from '../../../../proto/state/values/vtep.ts';
import { announcedAddresses } from '../../../platform/config/advertise.ts';
import type { NetworkConfig, RunConfig } from '../../../platform/config/run-config.ts';

/**
 * Writes this host's own records: its data path address, its networks and how its configuration defines them.
 */
export function announceHost(now: number, config: RunConfig, state: StateNode): void {
  const vtep = encodeVtep({ ip: announcedAddresses(config).data, port: config.dataPort });
  state.put(now, 0, TABLE.vtep, vtepKey(config.nodeName), vtep);
  for (const network of config.networks) announceConfigured(now, network, state);
}

/** Announces that this host is attached to a configured network, and how its configuration defines it. */
export function announceConfigured(
  now: number,
  { name, vni, subnet = '', gateway = '', subnet6, gateway6 = '', mtu, encrypted }: NetworkConfig,
  state: Pick<StateNode, 'put'>,
): void {
  state.put(now, 0, TABLE.interest, interestKey(vni), encodeInterest());
  const second = subnet6 === undefined ? {} : { subnet6, gateway6 };
  const definition = encodeNetwork({ name, vni, subnet, gateway, mtu, encrypted, ...second });
  state.put(now, 0, TABLE.network, networkKey(name), definition);
}

export function withdrawConfigured(
  now: number,
  { name, vni }: Pick<NetworkConfig, 'name' | 'vni'>,
  state: Pick<StateNode, 'delete'>,
): void {
  state.delete(now, 0, TABLE.interest, interestKey(vni));
  state.delete(now, 0, TABLE.network, networkKey(name));
}
