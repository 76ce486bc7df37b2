/** The networks of the cluster, with what `explain` needs to know about each of them on this host. */
import { servicePrefix } from '../../proto/services/address.ts';
import { cidrContains, ipFamily } from '../config/address.ts';
import type { GatewayNetwork } from '../gateway/plan.ts';
import type { NetworkDefinitions } from '../networks/definitions.ts';
import type { JoinedNetworks } from '../networks/joined.ts';

export interface ExplainNetwork {
  readonly id: string;
  /** The index in the data path; undefined if this host has no records of the network's containers. */
  readonly index: number | undefined;
  readonly name: string;
  readonly vni: number;
  readonly encrypted: boolean;
  readonly internal: boolean;
  readonly routed: boolean;
  /** The TAP that macvlan containers share. */
  readonly tap: string | undefined;
  readonly subnets: readonly string[];
  /** Gateway addresses that this host answers for. */
  readonly hostGateways: readonly string[];
  /** Gateway addresses of the definition. The user runs those that are not host gateways. */
  readonly gateways: readonly string[];
}

/** The networks that this host is attached to come first. */
export function explainNetworks(
  networks: Pick<JoinedNetworks, 'list' | 'passive'>,
  definitions: Pick<NetworkDefinitions, 'find' | 'list' | 'isRouted'>,
  gateways: readonly GatewayNetwork[],
): ExplainNetwork[] {
  const [joined, passive] = [networks.list(), networks.passive()];
  const answered = gateways.filter(({ userGateway }) => userGateway === undefined);
  const none = { index: undefined, subnet: undefined, gateway: undefined, tap: undefined };
  const here = [...joined, ...passive.map(({ index, definition }) => ({ ...none, ...definition, index }))];
  const ids = new Set(here.map(({ id }) => definitions.find(id)?.id ?? id));
  const others = definitions
    .list()
    .flatMap((definition) => (ids.has(definition.id) ? [] : { ...none, ...definition }));
  return [...here, ...others].map(({ id, index, name, vni, encrypted, tap, ...own }) => {
    const {
      subnet = own.subnet,
      subnet6,
      gateway = own.gateway,
      gateway6,
      internal = false,
    } = definitions.find(id) ?? {};
    return {
      id,
      index,
      name,
      vni,
      encrypted,
      internal,
      routed: definitions.isRouted(id),
      tap,
      subnets: present([subnet, subnet6]),
      hostGateways: present(answered.filter((row) => row.index === index).map((row) => row.gateway)),
      gateways: present([gateway, gateway6]),
    };
  });
}

export function hasAddress({ subnets }: ExplainNetwork, ip: string): boolean {
  return subnets.some((subnet) => cidrContains(subnet, ip));
}

/** Whether the address is in the range of the network's virtual IPs. */
export function hasVirtualIp({ vni }: ExplainNetwork, ip: string): boolean {
  return cidrContains(servicePrefix(vni, ipFamily(ip)), ip);
}

/** Whether the address is in the range of the virtual IPs of any network (proto/services/address.ts). */
export function isVirtualIp(ip: string): boolean {
  return (
    ip !== '255.255.255.255' &&
    ['240.0.0.0/4', 'fd8e:6f76:6c64::/48'].some((range) => cidrContains(range, ip))
  );
}

/** The address that is of the same family as `other`. */
export function ofFamily(addresses: readonly string[], other: string): string | undefined {
  return addresses.find((ip) => ipFamily(ip) === ipFamily(other));
}

function present(texts: readonly (string | undefined)[]): string[] {
  return texts.filter((text): text is string => text !== undefined && text !== '');
}
