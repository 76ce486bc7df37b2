/** Turns the record of a network into the definition that the rest of the daemon reads. */
import { withoutTimes } from '../../../../proto/networks/change-times.ts';
import type { ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import { subnetsOf } from '../../../../proto/networks/resolve.ts';
import type { MadeNetwork } from '../../../../proto/state/values/network.ts';
import type { NetworkDefinition } from '../interface.ts';

export function definitionOfRecord(record: MadeNetwork): NetworkDefinition {
  return definitionOf({ id: record.made.id, value: record, made: record });
}

export function definitionOf({
  id,
  value,
  made,
}: Pick<ResolvedNetwork, 'id' | 'value' | 'made'>): NetworkDefinition {
  const { ipv4, ipv6 } = subnetsOf(value);
  const origin = value.made ?? made?.made;

  const isIpv6Gateway = value.gateway.includes(':');
  const secondGateway = value.made?.gateway6 ?? value.gateway6 ?? '';
  const gateway = isIpv6Gateway ? '' : value.gateway;
  const gateway6 = isIpv6Gateway ? value.gateway : secondGateway;

  return {
    id,
    name: value.name,
    vni: value.vni,
    ...(ipv4 !== undefined && { subnet: ipv4 }),
    ...(ipv6 !== undefined && { subnet6: ipv6 }),
    ...(gateway !== '' && { gateway }),
    ...(gateway6 !== '' && { gateway6 }),
    mtu: value.mtu,
    encrypted: value.encrypted,
    internal: origin?.internal ?? false,
    labels: withoutTimes(origin?.labels ?? {}),
    createdBy: origin?.creator ?? '',
  };
}
