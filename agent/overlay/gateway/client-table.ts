/**
 * The nftables table `overlayd-clients` of one address family. On networks with a policy mode, it keeps a
 * client that is no program of this host from getting the host's address, which a rule for `host` admits.
 *
 * The first NAT chain that translates a connection is the only one. This chain comes before those of
 * iptables, kube-proxy, Docker and Podman, and decides on the source of every connection that this host
 * forwards to such a container or mesh port. A client keeps its own address, unless the replies could not
 * reach that address. It then gets the stand-in address, which policy counts as `outside`:
 *
 * - The replies to a container of an overlay network would bypass the host and its reverse NAT. With hairpin
 *   flows they do not, so only the connections that are marked for masquerading get the stand-in address.
 * - Docker 28 drops packets for a container on a bridge that arrive through another interface.
 * - The proxy connects from `otherClients` (ports/proxy/client-rules.ts).
 *
 * The table outlives the daemon, like the DNAT rules.
 */
import { ipToBytes } from '../../../proto/address.ts';
import { STAND_INS } from '../../../proto/policy/classes.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { TableKeeper } from '../../platform/io/netfilter/nft-keeper.ts';
import type { KeptSet, TableContent } from '../../platform/io/netfilter/nft-keeper.ts';
import {
  ADDRESS_KEYS,
  DESTINATION_PORT,
  IP_HEADERS,
  KEY_TYPES,
  META,
  NETWORK_HEADER,
  TRANSPORT_HEADER,
  constant,
  differs,
  equals,
  hasAnyBit,
  lookup,
  meta,
  payload,
  portBytes,
  registerAfterAddress,
  translate,
  verdict,
} from '../../platform/io/netfilter/nft-rules.ts';
import type { NewChain } from '../../platform/io/netfilter/nft-rules.ts';
import { NFT_HOOK, NFT_VERDICT, nftName } from '../../platform/io/netfilter/nft-ruleset.ts';
import { u32Bytes } from '../../platform/io/netlink/netlink.ts';
import type { PortSpan } from '../../platform/io/netlink/rtnetlink.ts';
import { LINK_ADDRESSES } from './link-addresses.ts';
import { nftTableOf } from './iptables.ts';

/** The destinations on networks with a policy mode, in both address families. */
export interface PolicedTargets {
  /** The addresses of this host's containers. */
  readonly containers: readonly string[];
  /** `ip` is the virtual IP. */
  readonly meshPorts: readonly { readonly ip: string; readonly protocol: string; readonly port: number }[];
  /** This host's share of the source ports, because all hosts have the same stand-in address. */
  readonly sourcePorts?: PortSpan | undefined;
}

interface ChainFacts {
  readonly family: 4 | 6;
  readonly hasHairpin: boolean;
  readonly virtualIp: string | undefined;
  readonly sourcePorts: PortSpan | undefined;
}

const PROTOCOLS = ['tcp', 'udp'] as const;
/** Other programs translate source addresses at priority 100. */
const BEFORE_OTHER_NAT = 99;
/** kube-proxy sets the first bit. The CNI plugin portmap and ports/rules.ts set the second. */
const MASQUERADE_MARKS = 0x4000 | 0x2000;

export function clientTable(family: 4 | 6): TableKeeper {
  return new TableKeeper(nftTableOf(family, 'overlayd-clients'), 'persistent');
}

/** Undefined if the family has no target. `bridges` are the names of Docker's bridges. */
export function clientContent(
  family: 4 | 6,
  targets: PolicedTargets,
  bridges: readonly string[],
  hasHairpin: boolean,
): TableContent | undefined {
  const containers = targets.containers.filter((ip) => ipFamily(ip) === family);
  const meshPorts = targets.meshPorts.filter(({ ip }) => ipFamily(ip) === family);
  if (containers.length + meshPorts.length === 0) return undefined;

  const address = ADDRESS_KEYS[family];
  const sets: KeptSet[] = [
    { name: 'containers', key: address, elements: new Set(containers), encode: (ip) => [ipToBytes(ip)!] },
    {
      name: 'same_container',
      key: { type: (address.type << 6) | address.type, length: 2 * address.length },
      elements: new Set(hasHairpin ? containers : []),
      encode: (ip) => [Buffer.concat([ipToBytes(ip)!, ipToBytes(ip)!])],
    },
    {
      name: 'bridges',
      key: { type: KEY_TYPES.interfaceName, length: nftName('').length },
      elements: new Set(bridges),
      encode: (name) => [nftName(name)],
    },
    ...PROTOCOLS.map((protocol): KeptSet => ({
      name: `${protocol}_ports`,
      key: { type: KEY_TYPES.port, length: 2 },
      elements: new Set(meshPorts.flatMap((each) => (each.protocol === protocol ? `${each.port}` : []))),
      encode: (port) => [portBytes(Number(port))],
    })),
  ];
  const facts = { family, hasHairpin, virtualIp: meshPorts[0]?.ip, sourcePorts: targets.sourcePorts };
  return { sets, facts, chains: () => [forwardedChain(facts), sourcesChain(facts)] };
}

function sourcesChain(facts: ChainFacts): NewChain {
  const { family, virtualIp } = facts;
  const forwarded = verdict(NFT_VERDICT.goto, 'forwarded');
  const toMeshPorts = (ip: string): Uint8Array[][] =>
    PROTOCOLS.map((protocol) => [
      load(family, 'destination'),
      equals(ipToBytes(ip)!),
      meta(META.l4proto),
      equals(Uint8Array.of(PROTOCOL_NUMBERS[protocol])),
      payload(TRANSPORT_HEADER, DESTINATION_PORT, 2),
      lookup(`${protocol}_ports`),
      forwarded,
    ]);

  return {
    name: 'sources',
    base: { type: 'nat', hook: NFT_HOOK.postrouting, priority: BEFORE_OTHER_NAT },
    rules: [
      [meta(META.oifname), differs(nftName(HOST_LINK)), verdict(NFT_VERDICT.accept)],
      [load(family, 'source'), equals(ipToBytes(LINK_ADDRESSES[family].otherClients)!), ...standIn(facts)],
      // The packets of this host's programs have arrived through no interface.
      [meta(META.iif), equals(u32Bytes(0)), verdict(NFT_VERDICT.accept)],
      [load(family, 'destination'), lookup('containers'), forwarded],
      ...(virtualIp === undefined ? [] : toMeshPorts(virtualIp)),
    ],
  };
}

function forwardedChain(facts: ChainFacts): NewChain {
  const { family, hasHairpin } = facts;
  const isMarked = hasHairpin ? [meta(META.mark), ...hasAnyBit(u32Bytes(MASQUERADE_MARKS))] : [];
  const bothAddresses = [load(family, 'source'), load(family, 'destination', registerAfterAddress(family))];

  return {
    name: 'forwarded',
    rules: [
      // A pod reaches itself through its Service with the address of its Node, whatever its rules are.
      [...bothAddresses, lookup('same_container'), verdict(NFT_VERDICT.accept)],
      [meta(META.iifname), equals(nftName(HOST_LINK)), ...isMarked, ...standIn(facts)],
      [meta(META.iifname), lookup('bridges'), ...standIn(facts)],
      [load(family, 'source'), ...translate('source', family)],
    ],
  };
}

function standIn({ family, sourcePorts }: ChainFacts): Uint8Array[] {
  return [constant(ipToBytes(STAND_INS[family])!), ...translate('source', family, sourcePorts)];
}

function load(family: 4 | 6, which: 'source' | 'destination', register?: number): Uint8Array {
  return payload(NETWORK_HEADER, IP_HEADERS[family][which], IP_HEADERS[family].addressBytes, register);
}
