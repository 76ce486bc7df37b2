/**
 * The nftables table `overlayd-dns` of one address family. It brings DNS queries for a gateway address to
 * overlayd's resolver (agent/overlay/names/gateway-resolver.ts). The clients are elements of sets, so neither
 * a query nor a new client costs more when there are many.
 *
 * queries: DNATs port 53 to the resolver's ports, for the clients only. All other containers reach port 53 of
 * the host at the gateway address, like any other port (rules.ts).
 *
 * resolver: drops the packets for the resolver that come from another sender, or exceed a client's rate
 * limit. The limit keeps one container from filling the socket that all containers share.
 *
 * The table belongs to a netlink socket (Linux 5.12). No other program can change it, and it ends with that
 * socket. The descriptor store keeps the socket over a restart, because without the table the host's own port
 * 53 would get the queries.
 */
import { ipToBytes } from '../../../proto/address.ts';
import { DNS_PORT } from '../../../proto/names/message.ts';
import { PROTOCOL_NUMBERS } from '../../platform/base/ip-protocols.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { SOCK_CLOEXEC, SOCK_RAW, close, socket } from '../../platform/io/libc.ts';
import { AF_NETLINK, NETLINK_NETFILTER, discardMessages } from '../../platform/io/netlink/netlink.ts';
import {
  META,
  NETWORK_HEADER,
  REGISTER,
  TRANSPORT_HEADER,
  constant,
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
  nftName,
  nftNested,
  nftText,
  nftU32,
  nftValue,
} from '../../platform/io/netfilter/nft-ruleset.ts';
import type { NftTable } from '../../platform/io/netfilter/nft-ruleset.ts';
import { netlinkError, systemError } from '../../platform/io/system-error.ts';
import { QUERIES_PER_SECOND } from '../names/redirection.ts';
import type { Ports } from '../names/redirection.ts';
import type { DnsClient } from './dns-clients.ts';
import { DNS_PROTOCOLS } from './dns-rules.ts';
import { nftTableOf } from './iptables.ts';
import { noteOwnCommits } from './variants.ts';

const CODE = 'OVL_NAMES';
/**
 * The offset of the source address in the IP header, its length, its type in the program nft, and the
 * family's NFPROTO_ number.
 */
const LAYOUTS = {
  4: { offset: 12, length: 4, type: 7, protocol: 2 },
  6: { offset: 8, length: 16, type: 8, protocol: 10 },
} as const;
type Layout = (typeof LAYOUTS)[4 | 6];
/** iptables' NAT rules have priority -100. */
const BEFORE_IPTABLES = -101;
/** The first of the 32-bit registers overlaps REGISTER. A concatenated key fills consecutive ones. */
const FIRST_WORD_REGISTER = 8;
const PORT_REGISTER = 2;
// Netlink attributes: NFTA_SET_*, NFTA_LOOKUP_* and NFTA_NAT_* in nf_tables.h.
const SET = { name: 2, keyType: 4, keyLength: 5, id: 10, expression: 17 } as const;
const LOOKUP = { set: 1, register: 2 } as const;
const NAT = { type: 1, family: 2, addressRegister: 3, portRegister: 5 } as const;
const NFT_NAT_DNAT = 1;
/** The length of a netlink attribute has 16 bits. */
const CLIENTS_PER_MESSAGE = 500;

type Store = Pick<DescriptorStore, 'take' | 'keep' | 'drop'>;

/** All methods throw OverlaydError. Remove the table after an error. */
export class DnsTable {
  readonly #table: NftTable;
  readonly #store: Store;
  /** The name of the socket in the store. */
  readonly #name: string;
  readonly #netlink: number;

  /**
   * Creates the table, or atomically replaces that of the earlier run. The resolver listens on the `ports` of
   * `address`.
   */
  constructor(address: string, ports: Ports, clients: readonly DnsClient[], store: Store) {
    const family = ipFamily(address);
    const layout = LAYOUTS[family];
    const table = (this.#table = nftTableOf(family, 'overlayd-dns'));
    this.#store = store;
    this.#name = `dns/table${family}`;
    const [kept] = store.take(this.#name);
    this.#netlink = kept ?? socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);
    if (this.#netlink < 0) throw systemError(CODE, 'cannot open a socket for nftables');
    // The earlier run may have died before it read a response.
    discardMessages(this.#netlink);
    const chains = [redirectChain(layout, address, ports), inputChain(layout, address, ports)];
    try {
      this.#commit([
        ...tableRemoval(table),
        ...newOwnedTable(table, []),
        ...newSets(table, layout),
        ...this.#changes('newElements', clients),
        ...chains.flatMap((chain) => newChain(table, chain)),
      ]);
    } catch (error) {
      this.remove();
      throw error;
    }
    if (kept === undefined) store.keep(this.#name, [this.#netlink]);
  }

  add(clients: readonly DnsClient[]): void {
    if (clients.length > 0) this.#commit(this.#changes('newElements', clients));
  }

  delete(clients: readonly DnsClient[]): void {
    if (clients.length > 0) this.#commit(this.#changes('deleteElements', clients));
  }

  /** Deletes the table at once. The service manager closes its duplicate of the socket only later. */
  remove(): void {
    if (nftCommitOn(this.#netlink, [nftChange('deleteTable', this.#table)]) === undefined) noteOwnCommits(1);
    this.#store.drop(this.#name);
    this.close();
  }

  /** The kernel removes the table, unless the service manager keeps the socket. */
  close(): void {
    close(this.#netlink);
  }

  #changes(kind: 'newElements' | 'deleteElements', clients: readonly DnsClient[]): Uint8Array[] {
    const changes: Uint8Array[] = [];
    for (let first = 0; first < clients.length; first += CLIENTS_PER_MESSAGE) {
      const part = clients.slice(first, first + CLIENTS_PER_MESSAGE);
      const elements = (set: string, keyOf: (client: DnsClient) => readonly string[]): Uint8Array => {
        const keys = part.map((client) => Buffer.concat(keyOf(client).map((ip) => ipToBytes(ip)!)));
        const list = keys.map((key) => nftNested(1, [nftValue(1, key)]));
        return nftChange(kind, this.#table, [nftText(2, set), nftNested(3, list)]);
      };
      changes.push(
        elements('clients', ({ ip, gateway }) => [ip, gateway]),
        elements('rates', ({ ip }) => [ip]),
      );
    }
    return changes;
  }

  #commit(changes: readonly Uint8Array[]): void {
    const error = nftCommitOn(this.#netlink, changes);
    const { family, table } = this.#table;
    if (error !== undefined)
      throw netlinkError(CODE, `cannot write the nftables table "${family} ${table}"`, error);
    noteOwnCommits(1);
  }
}

/**
 * `clients` has pairs of a client's address and its gateway. In `rates`, each client's address has its own
 * rate limit.
 */
function newSets(table: NftTable, { type, length }: Layout): Uint8Array[] {
  const newSet = (name: string, id: number, attributes: readonly Uint8Array[]): Uint8Array =>
    nftChange('newSet', table, [nftText(SET.name, name), nftU32(SET.id, id), ...attributes]);
  return [
    newSet('clients', 1, [nftU32(SET.keyType, (type << 6) | type), nftU32(SET.keyLength, 2 * length)]),
    newSet('rates', 2, [
      nftU32(SET.keyType, type),
      nftU32(SET.keyLength, length),
      nftNested(SET.expression, [nftText(1, 'limit'), nftNested(2, rateLimit(QUERIES_PER_SECOND, 'within'))]),
    ]),
  ];
}

function redirectChain({ offset, length, protocol }: Layout, address: string, ports: Ports): NewChain {
  return {
    name: 'queries',
    base: { type: 'nat', hook: NFT_HOOK.prerouting, priority: BEFORE_IPTABLES },
    rules: DNS_PROTOCOLS.map((transport) => [
      ...fromHostLink(),
      ...toPort(transport, DNS_PORT),
      payload(NETWORK_HEADER, offset, length),
      payload(NETWORK_HEADER, offset + length, length, FIRST_WORD_REGISTER + length / 4),
      isIn('clients'),
      constant(ipToBytes(address)!),
      constant(portBytes(ports[transport]), PORT_REGISTER),
      expression('nat', [
        nftU32(NAT.type, NFT_NAT_DNAT),
        nftU32(NAT.family, protocol),
        nftU32(NAT.addressRegister, REGISTER),
        nftU32(NAT.portRegister, PORT_REGISTER),
      ]),
    ]),
  };
}

/** The kernel would accept packets for the host link's address on any interface. */
function inputChain({ offset, length }: Layout, address: string, ports: Ports): NewChain {
  return {
    name: 'resolver',
    base: { type: 'filter', hook: NFT_HOOK.input, priority: 0 },
    rules: DNS_PROTOCOLS.flatMap((transport) => {
      const toResolver = [
        payload(NETWORK_HEADER, offset + length, length),
        equals(ipToBytes(address)!),
        ...toPort(transport, ports[transport]),
      ];
      const isAllowed = [...fromHostLink(), payload(NETWORK_HEADER, offset, length), isIn('rates')];
      return [
        [...toResolver, ...isAllowed, verdict(NFT_VERDICT.accept)],
        [...toResolver, verdict(NFT_VERDICT.drop)],
      ];
    }),
  };
}

function fromHostLink(): Uint8Array[] {
  return [meta(META.iifname), equals(nftName(HOST_LINK))];
}

function toPort(transport: keyof Ports, port: number): Uint8Array[] {
  return [
    meta(META.l4proto),
    equals(Uint8Array.of(PROTOCOL_NUMBERS[transport])),
    payload(TRANSPORT_HEADER, 2, 2),
    equals(portBytes(port)),
  ];
}

function isIn(set: string): Uint8Array {
  return expression('lookup', [nftText(LOOKUP.set, set), nftU32(LOOKUP.register, REGISTER)]);
}
