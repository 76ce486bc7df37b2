/**
 * The nftables rules that redirect a container's DNS queries to sockets of overlayd. They are installed in
 * the namespace of the given netlink socket, ahead of Docker's own NAT rule.
 *
 * The table belongs to that socket (NFT_TABLE_F_OWNER, Linux 5.12). When the socket is closed, the kernel
 * removes the table, and queries reach their original destination again. Only the descriptor store
 * (kept-sockets.ts) keeps the socket open after the process has died.
 *
 * A killed process cannot delete its conntrack entries, and a client that keeps its socket would keep sending
 * to the closed port. The redirected UDP queries therefore have a conntrack zone of their own, which no
 * packet enters once the table is gone. TCP needs no zone, because the kernel closes the connections of a
 * killed process.
 */
import { ipToBytes } from '../../../proto/address.ts';
import { DNS_PORT } from '../../../proto/names/message.ts';
import type { Transport } from '../../../proto/names/message.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import {
  META,
  NETWORK_HEADER,
  REGISTER,
  TRANSPORT_HEADER,
  constant,
  differs,
  equals,
  expression,
  meta,
  newChain,
  newOwnedTable,
  payload,
  portBytes,
  rateLimit,
  tableRemoval,
  verdict,
} from '../../platform/io/netfilter/nft-rules.ts';
import type { NewChain } from '../../platform/io/netfilter/nft-rules.ts';
import {
  NFT_HOOK,
  NFT_VERDICT,
  nftChange,
  nftCommitOn,
  nftText,
  nftU32,
  nftValue,
} from '../../platform/io/netfilter/nft-ruleset.ts';
import type { NftTable } from '../../platform/io/netfilter/nft-ruleset.ts';
import { u32Bytes } from '../../platform/io/netlink/netlink.ts';

/** The packet mark (SO_MARK) that exempts overlayd's forwarded queries from the redirect. */
export const BYPASS_MARK = 0x6f76_6c64;
/**
 * The kernel drops a container's UDP queries above this rate, so a flood costs only the container that sends
 * it.
 */
export const QUERIES_PER_SECOND = 10_000;
const CONNECTIONS_PER_SECOND = 1_000;

/** The ports of overlayd's DNS sockets. */
export type Ports = Readonly<Record<Transport, number>>;

/**
 * Which packets may reach Docker's resolver: all, only those with BYPASS_MARK, or none. A container with
 * CAP_NET_RAW can set that mark too (Linux 5.17).
 */
export type ResolverAccess = 'all' | 'marked' | 'none';

const TABLE: NftTable = { family: 'ip', table: 'overlayd-names' };
/** Hook priorities. Docker's NAT rules have priority -100, and connection tracking has -200. */
const BEFORE_DOCKER = -101;
const BEFORE_CONNTRACK = -300;
// Netlink attributes of the expressions: NFTA_REDIR_*, NFTA_CT_* and NFTA_BITWISE_* in nf_tables.h.
const REDIR = { portRegister: 1 } as const;
const CT = { key: 2, sourceRegister: 4 } as const;
const BITWISE = { source: 1, destination: 2, length: 3, mask: 4, xor: 5 } as const;
const [NFT_CT_ZONE, RULE_CHAIN] = [17, 2];
const [TCP_FLAGS_OFFSET, SYN] = [13, 0x02];
const SOURCE = { addressOffset: 12, portOffset: 0 };
const DESTINATION = { addressOffset: 16, portOffset: 2 };
const LOOPBACK = '127.0.0.1';

/**
 * Redirects the queries for the IPv4 address `intercept`. The rules of an earlier run on the same socket are
 * replaced atomically. Returns the name of the kernel's error if it fails.
 */
export function redirectQueries(
  netlink: number,
  intercept: string,
  ports: Ports,
  access: ResolverAccess,
): string | undefined {
  const write = (all: readonly NewChain[]): string | undefined =>
    nftCommitOn(netlink, [...tableRemoval(TABLE), ...newOwnedTable(TABLE, all)]);
  const chains = [redirectChain(intercept, ports), floodChain(ports), confiningChain(intercept, access)];
  // A kernel without CONFIG_NF_CONNTRACK_ZONES refuses the first transaction as a whole.
  return write([...chains, zoneChain(intercept, ports.udp)]) === undefined ? undefined : write(chains);
}

/**
 * Replaces only the rules of one chain, because a query could miss the redirect while the table is replaced.
 * Returns the name of the kernel's error if it fails.
 */
export function limitAccess(netlink: number, intercept: string, access: ResolverAccess): string | undefined {
  const { name, rules } = confiningChain(intercept, access);
  const flush = nftChange('deleteRule', TABLE, [nftText(RULE_CHAIN, name)]);
  return nftCommitOn(netlink, [flush, ...newChain(TABLE, { name, rules })]);
}

/** Removes the rules and leaves the socket open. */
export function removeRedirect(netlink: number): void {
  nftCommitOn(netlink, [nftChange('deleteTable', TABLE)]);
}

function redirectChain(intercept: string, ports: Ports): NewChain {
  return {
    name: 'queries',
    base: { type: 'nat', hook: NFT_HOOK.output, priority: BEFORE_DOCKER },
    rules: (['udp', 'tcp'] as const).map((transport) => [
      ...clientQuery(transport, intercept),
      constant(portBytes(ports[transport])),
      expression('redir', [nftU32(REDIR.portRegister, REGISTER)]),
    ]),
  };
}

function floodChain({ udp, tcp }: Ports): NewChain {
  const isSyn = [
    payload(TRANSPORT_HEADER, TCP_FLAGS_OFFSET, 1),
    expression('bitwise', [
      nftU32(BITWISE.source, REGISTER),
      nftU32(BITWISE.destination, REGISTER),
      nftU32(BITWISE.length, 1),
      nftValue(BITWISE.mask, Uint8Array.of(SYN)),
      nftValue(BITWISE.xor, Uint8Array.of(0)),
    ]),
    equals(Uint8Array.of(SYN)),
  ];
  return {
    name: 'flood',
    base: { type: 'filter', hook: NFT_HOOK.output, priority: 0 },
    rules: [
      [...packet('udp', DESTINATION, LOOPBACK, udp), ...dropAbove(QUERIES_PER_SECOND)],
      [...packet('tcp', DESTINATION, LOOPBACK, tcp), ...isSyn, ...dropAbove(CONNECTIONS_PER_SECOND)],
    ],
  };
}

/**
 * Docker's resolver listens on a random port of the intercepted address, and may forward queries from the
 * host's namespace, where no policy sees them. This chain runs before Docker's NAT.
 */
function confiningChain(intercept: string, access: ResolverAccess): NewChain {
  const closed = (transport: Transport): Uint8Array[][] => [
    packet(transport, DESTINATION, intercept, DNS_PORT, differs),
    ...(access === 'none' ? [markedQuery(transport, intercept)] : []),
  ];
  const matches = access === 'all' ? [] : [...closed('udp'), ...closed('tcp')];
  return {
    name: 'confine',
    base: { type: 'filter', hook: NFT_HOOK.output, priority: BEFORE_CONNTRACK },
    rules: matches.map((match) => [...match, verdict(NFT_VERDICT.drop)]),
  };
}

function dropAbove(packetsPerSecond: number): Uint8Array[] {
  return [expression('limit', rateLimit(packetsPerSecond, 'above')), verdict(NFT_VERDICT.drop)];
}

/**
 * Puts the redirected queries and their responses into a conntrack zone. The zone ID is the UDP port number.
 */
function zoneChain(intercept: string, port: number): NewChain {
  const setZone = [
    constant(new Uint8Array(Uint16Array.of(port).buffer)),
    expression('ct', [nftU32(CT.key, NFT_CT_ZONE), nftU32(CT.sourceRegister, REGISTER)]),
  ];
  return {
    name: 'zone',
    base: { type: 'filter', hook: NFT_HOOK.output, priority: BEFORE_CONNTRACK },
    rules: [clientQuery('udp', intercept), packet('udp', SOURCE, LOOPBACK, port)].map((match) => [
      ...match,
      ...setZone,
    ]),
  };
}

/** Matches a query to the intercepted address, unless overlayd is forwarding it. */
function clientQuery(transport: Transport, intercept: string): Uint8Array[] {
  return markedQuery(transport, intercept, differs);
}

function markedQuery(transport: Transport, intercept: string, compareMark = equals): Uint8Array[] {
  return [
    ...packet(transport, DESTINATION, intercept, DNS_PORT),
    meta(META.mark),
    compareMark(u32Bytes(BYPASS_MARK)),
  ];
}

function packet(
  transport: Transport,
  side: typeof SOURCE,
  address: string,
  port: number,
  comparePort = equals,
): Uint8Array[] {
  return [
    payload(NETWORK_HEADER, side.addressOffset, 4),
    equals(ipToBytes(address)!),
    meta(META.l4proto),
    equals(Uint8Array.of(PROTOCOL_NUMBERS[transport])),
    payload(TRANSPORT_HEADER, side.portOffset, 2),
    comparePort(portBytes(port)),
  ];
}
