/** Collects what `overlayd explain` needs to know about each network of the cluster. */
import { cidrContains } from '../../../proto/prefix.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { GatewayNetwork } from '../../overlay/gateway/plan.ts';
import { isDefaultNetwork } from '../../overlay/networks/definitions/cluster-subnets.ts';
import type { OpenNetworks } from '../../overlay/networks/open-networks.ts';
import type { Labels } from '../../overlay/networks/options.ts';

export interface ExplainNetwork {
  readonly id: string;
  /**
   * The network's index in the packet core. Undefined if this host does not receive the network's endpoint
   * records.
   */
  readonly index: number | undefined;
  readonly name: string;
  readonly vni: number;
  readonly encrypted: boolean;
  readonly internal: boolean;
  readonly routed: boolean;
  readonly labels: Labels;
  /** The address families in which the network has outbound access on this host. */
  readonly outbound: readonly (4 | 6)[];
  /** Whether the containers' outbound packets get the address of this host. */
  readonly masquerade: boolean;
  /** The TAP that macvlan containers share. */
  readonly tap: string | undefined;
  readonly subnets: readonly string[];
  /** The gateway addresses for which this host is the router. */
  readonly hostGateways: readonly string[];
  /**
   * The gateway addresses in the network's definition. Those that are not in `hostGateways` belong to the
   * user's own router.
   */
  readonly gateways: readonly string[];
}

/**
 * Lists all networks, starting with those that this host is attached to. The unused default network has no
 * subnet here, because its addresses lead outside.
 */
export function explainNetworks(
  { joined: networks, definitions, egress }: Pick<OpenNetworks, 'joined' | 'definitions' | 'egress'>,
  gateways: readonly GatewayNetwork[],
  isDefaultUnused: boolean,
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
    const resolved = definitions.resolve(id);
    const isUnused = isDefaultUnused && resolved !== undefined && isDefaultNetwork(resolved);
    return {
      id,
      index,
      name,
      vni,
      encrypted,
      internal,
      routed: definitions.isRouted(id),
      labels: definitions.find(id)?.labels ?? {},
      outbound: egress.working(id),
      masquerade: answered.some((row) => row.index === index && row.masquerade),
      tap,
      subnets: isUnused ? [] : present([subnet, subnet6]),
      hostGateways: internal
        ? []
        : present(answered.filter((row) => row.index === index).map((row) => row.gateway)),
      gateways: present([gateway, gateway6]),
    };
  });
}

export function hasAddress({ subnets }: ExplainNetwork, ip: string): boolean {
  return subnets.some((subnet) => cidrContains(subnet, ip));
}

/** Whether the address is in a range that the packet core never routes (core-wasm/tables/service.ts). */
export function isNeverRouted(ip: string): boolean {
  return (
    ip !== '255.255.255.255' &&
    ['240.0.0.0/4', 'fd8e:6f76:6c64::/48'].some((range) => cidrContains(range, ip))
  );
}

/** Returns the first address that has the same IP version as `other`. */
export function ofFamily(addresses: readonly string[], other: string): string | undefined {
  return addresses.find((ip) => ipFamily(ip) === ipFamily(other));
}

function present(texts: readonly (string | undefined)[]): string[] {
  return texts.filter((text): text is string => text !== undefined && text !== '');
}
