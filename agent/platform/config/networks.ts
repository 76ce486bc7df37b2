/** Defaults of networks and static peers, and checks that they fit each other and the underlay. */
import { cidrContains, cidrWithin, isReservedIn } from '../../../proto/prefix.ts';
import { ipFamily } from './address.ts';
import { configError } from './layer.ts';
import type { Problem } from './layer.ts';
import type { NetworkConfig, StaticPeerConfig } from './run-config.ts';
import type { RawNetwork, RawStaticPeer } from './schema.ts';
import { IPV6_MTU_MIN, defaultTapMtu } from './underlay.ts';

export const DEFAULT_NETWORK = 'overlay';
export const DEFAULT_DEFINITION = { name: DEFAULT_NETWORK, vni: 4096, subnet: '10.42.0.0/16' } as const;
const DEFAULT_NETWORKS: readonly RawNetwork[] = [{ ...DEFAULT_DEFINITION, tap: 'tap0' }];

/** A network that omits `encrypted` is unencrypted in the result, until network-encryption.ts decides. */
export function resolveNetworks(
  raw: readonly RawNetwork[] = DEFAULT_NETWORKS,
  underlayMtu: number,
  underlayFamily: 4 | 6,
  where: string,
): NetworkConfig[] {
  const largestMtu = (encrypted = false): number => defaultTapMtu(underlayMtu, underlayFamily, encrypted);
  const messages: string[] = [];
  const networks = raw.map((network, index) => ({
    name: network.name,
    vni: network.vni,
    ...addressing(network, messages),
    ...(network['host-gateway'] !== undefined && { hostGateway: network['host-gateway'] }),
    ipRange: network['ip-range'],
    tap: network.tap ?? `tap${index}`,
    ...mtuFields(network, largestMtu),
    encrypted: network.encrypted ?? false,
    ...(raw === DEFAULT_NETWORKS && { isDefault: true as const }),
  }));
  messages.push(
    ...duplicates(networks, 'name', 'name'),
    ...duplicates(networks, 'vni', 'VNI'),
    ...duplicates(networks, 'tap', 'TAP'),
    ...networks.flatMap((network) => [...addressMessages(network), ...mtuMessages(network, largestMtu())]),
  );
  throwIfAny(messages, where);
  return networks;
}

/** Encryption lowers a given MTU that fits the underlay only without it. */
function mtuFields(
  { mtu: given, encrypted }: RawNetwork,
  largestMtu: (encrypted: boolean) => number,
): Pick<NetworkConfig, 'mtu' | 'mtus' | 'givenMtu' | 'isMtuFitted'> {
  const unencrypted = given ?? largestMtu(false);
  const mtus = { unencrypted, encrypted: Math.min(unencrypted, largestMtu(true)) };

  return {
    mtu: encrypted === true ? mtus.encrypted : unencrypted,
    ...(encrypted === undefined && { mtus }),
    ...(given === undefined && { isMtuFitted: true }),
    ...(given !== undefined && given > mtus.encrypted && { givenMtu: given }),
  };
}

type Addressing = Pick<NetworkConfig, 'subnet' | 'gateway' | 'subnet6' | 'gateway6'>;

/** The subnets and gateways of a network, IPv4 first. */
function addressing(
  { name, subnet, subnets = [], gateway, gateways = [] }: RawNetwork,
  messages: string[],
): Addressing {
  const sorted = (what: string, one: string | undefined, several: readonly string[]): readonly string[] => {
    const all = [...new Set([...(one === undefined ? [] : [one]), ...several])];
    const families = [all.filter((text) => !text.includes(':')), all.filter((text) => text.includes(':'))];
    if (families.some(({ length }) => length > 1))
      messages.push(
        `network "${name}": at most one IPv4 and one IPv6 ${what} are allowed, but two of one family were specified`,
      );
    return families.flatMap((texts) => texts.slice(0, 1));
  };
  const [first, second] = sorted('subnet', subnet, subnets);
  const ways = sorted('gateway', gateway, gateways);
  if (second === undefined) {
    if (ways.length > 1) messages.push(`network "${name}": two gateways need two subnets`);
    return { subnet: first, gateway: ways[0] };
  }
  const [gateway4, gateway6] = [ways.find((ip) => !ip.includes(':')), ways.find((ip) => ip.includes(':'))];
  return { subnet: first, gateway: gateway4, subnet6: second, ...(gateway6 !== undefined && { gateway6 }) };
}

function duplicates(networks: readonly NetworkConfig[], key: 'name' | 'vni' | 'tap', word: string): string[] {
  const owners = new Map<string | number, string>();
  const messages: string[] = [];
  for (const network of networks) {
    const owner = owners.get(network[key]);
    if (owner === undefined) owners.set(network[key], network.name);
    else messages.push(`networks "${owner}" and "${network.name}" have the same ${word} ${network[key]}`);
  }
  return messages;
}

function addressMessages({ name, subnet, gateway, subnet6, gateway6, ipRange }: NetworkConfig): string[] {
  const messages: string[] = [];
  const print = (message: string): number => messages.push(`network "${name}": ${message}`);
  if (subnet === undefined) {
    if (gateway !== undefined) print('a gateway needs a subnet');
    if (ipRange !== undefined) print('an ip-range needs a subnet');
    return messages;
  }
  for (const [cidr, ip] of [
    [subnet, gateway],
    [subnet6, gateway6],
  ]) {
    if (cidr === undefined || ip === undefined) continue;
    if (!cidrContains(cidr, ip)) print(`gateway ${ip} is not in subnet ${cidr}`);
    else if (isReservedIn(cidr, ip)) print(`gateway ${ip} is the network or broadcast address of ${cidr}`);
  }
  if (ipRange !== undefined && !cidrWithin(ipRange, subnet)) {
    print(`ip-range ${ipRange} is not in subnet ${subnet}`);
  }
  return messages;
}

/** A larger MTU than the underlay carries would silently drop full-sized packets. */
function mtuMessages(network: NetworkConfig, largestMtu: number): string[] {
  const { name, mtu, givenMtu = mtu, subnet, subnet6 } = network;
  if (givenMtu > largestMtu)
    return [`network "${name}": mtu ${givenMtu} does not fit the underlay; the maximum is ${largestMtu}`];
  if ((subnet6 ?? subnet)?.includes(':') === true && mtu < IPV6_MTU_MIN) {
    return [`network "${name}": mtu ${mtu} is too small for IPv6; the minimum is ${IPV6_MTU_MIN}`];
  }
  return [];
}

export function resolveStaticPeers(
  raw: readonly RawStaticPeer[],
  networks: readonly NetworkConfig[],
  dataPathAddr: string,
  where: string,
): StaticPeerConfig[] {
  const messages: string[] = [];
  const seen = new Set<string>();
  for (const { ip, network } of raw) {
    const pair = `${ip} in network "${network}"`;
    if (!networks.some(({ name }) => name === network)) messages.push(`static peer ${pair}: no such network`);
    if (seen.has(pair)) messages.push(`static peer ${pair} is given twice`);
    seen.add(pair);
    if (ip === dataPathAddr) messages.push(`static peer ${pair} is this host itself`);
    if (ipFamily(ip) !== ipFamily(dataPathAddr)) {
      messages.push(`static peer ${pair} cannot be reached from the data path address ${dataPathAddr}`);
    }
  }
  throwIfAny(messages, where);
  return raw.map(({ ip, network, macs }) => ({ ip, network, macs: [...new Set(macs)] }));
}

function throwIfAny(messages: readonly string[], where: string): void {
  if (messages.length > 0) throw configError(messages.map((message): Problem => ({ where, message })));
}
