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
import { discardMessages } from '../../platform/io/netlink/netlink.ts';
import { TableKeeper } from '../../platform/io/netfilter/nft-keeper.ts';
import type { KeptSet } from '../../platform/io/netfilter/nft-keeper.ts';
import {
  ADDRESS_KEYS,
  DESTINATION_PORT,
  IP_HEADERS,
  META,
  NETWORK_HEADER,
  constant,
  elementChanges,
  equals,
  hasPort,
  lookup,
  meta,
  payload,
  registerAfterAddress,
  translate,
  verdict,
} from '../../platform/io/netfilter/nft-rules.ts';
import type { NewChain } from '../../platform/io/netfilter/nft-rules.ts';
import { NFT_HOOK, NFT_VERDICT, nftName } from '../../platform/io/netfilter/nft-ruleset.ts';
import type { NftElement } from '../../platform/io/netfilter/nft-ruleset.ts';
import { QUERIES_PER_SECOND } from '../names/redirection.ts';
import type { Ports } from '../names/redirection.ts';
import type { DnsClient } from './dns-clients.ts';
import { DNS_PROTOCOLS } from './dns-rules.ts';
import { nftTableOf } from './iptables.ts';

/** iptables' NAT rules have priority -100. */
const BEFORE_IPTABLES = -101;

type Store = Pick<DescriptorStore, 'take' | 'keep' | 'drop'>;

/** All methods throw OverlaydError. Remove the table after an error. */
export class DnsTable {
  readonly #keeper: TableKeeper;
  readonly #family: 4 | 6;
  readonly #store: Store;
  /** The name of the socket in the store. */
  readonly #name: string;

  /**
   * Creates the table, or atomically replaces that of the earlier run. The resolver listens on the `ports` of
   * `address`.
   */
  constructor(address: string, ports: Ports, clients: readonly DnsClient[], store: Store) {
    const family = (this.#family = ipFamily(address));
    this.#store = store;
    this.#name = `dns/table${family}`;
    const [kept] = store.take(this.#name);
    // The earlier run may have died before it read a response.
    if (kept !== undefined) discardMessages(kept);
    this.#keeper = new TableKeeper(nftTableOf(family, 'overlayd-dns'), 'owned', kept);
    const chains = (): NewChain[] => [
      redirectChain(family, address, ports),
      inputChain(family, address, ports),
    ];
    try {
      this.#keeper.sync({ sets: setsOf(family, clients), chains });
    } catch (error) {
      this.remove();
      throw error;
    }
    if (kept === undefined) store.keep(this.#name, [this.#keeper.socket]);
  }

  change(added: readonly DnsClient[], removed: readonly DnsClient[]): void {
    const changes = (kind: 'newElements' | 'deleteElements', clients: readonly DnsClient[]): Uint8Array[] =>
      setsOf(this.#family, clients).flatMap(({ name, elements }) =>
        elementChanges(kind, this.#keeper.table, name, Array.from(elements, encode)),
      );
    this.#keeper.commit([...changes('deleteElements', removed), ...changes('newElements', added)]);
  }

  /** Deletes the table at once. The service manager closes its duplicate of the socket only later. */
  remove(): void {
    try {
      this.#keeper.remove();
    } catch {
      // The table belongs to another process, or ends with the socket.
    }
    this.#store.drop(this.#name);
    this.close();
  }

  /** The kernel removes the table, unless the service manager keeps the socket. */
  close(): void {
    this.#keeper.close();
  }
}

/**
 * `clients` has pairs of a client's address and its gateway. In `rates`, each client's address has its own
 * rate limit.
 */
function setsOf(family: 4 | 6, clients: readonly DnsClient[]): KeptSet[] {
  const { type, length } = ADDRESS_KEYS[family];
  const pairs = new Set(clients.map(({ ip, gateway }) => `${ip} ${gateway}`));
  const ips = new Set(clients.map(({ ip }) => ip));
  return [
    { name: 'clients', key: { type: (type << 6) | type, length: 2 * length }, elements: pairs, encode },
    { name: 'rates', key: { type, length }, packetsPerSecond: QUERIES_PER_SECOND, elements: ips, encode },
  ];
}

function encode(addresses: string): NftElement {
  return [Buffer.concat(addresses.split(' ').map((ip) => ipToBytes(ip)!))];
}

function redirectChain(family: 4 | 6, address: string, ports: Ports): NewChain {
  const { source, destination, addressBytes } = IP_HEADERS[family];
  return {
    name: 'queries',
    base: { type: 'nat', hook: NFT_HOOK.prerouting, priority: BEFORE_IPTABLES },
    rules: DNS_PROTOCOLS.map((transport) => [
      ...fromHostLink(),
      ...hasPort(PROTOCOL_NUMBERS[transport], DESTINATION_PORT, DNS_PORT),
      payload(NETWORK_HEADER, source, addressBytes),
      payload(NETWORK_HEADER, destination, addressBytes, registerAfterAddress(family)),
      lookup('clients'),
      constant(ipToBytes(address)!),
      ...translate('destination', family, [ports[transport]]),
    ]),
  };
}

/** The kernel would accept packets for the host link's address on any interface. */
function inputChain(family: 4 | 6, address: string, ports: Ports): NewChain {
  const { source, destination, addressBytes } = IP_HEADERS[family];
  return {
    name: 'resolver',
    base: { type: 'filter', hook: NFT_HOOK.input, priority: 0 },
    rules: DNS_PROTOCOLS.flatMap((transport) => {
      const toResolver = [
        payload(NETWORK_HEADER, destination, addressBytes),
        equals(ipToBytes(address)!),
        ...hasPort(PROTOCOL_NUMBERS[transport], DESTINATION_PORT, ports[transport]),
      ];
      const isAllowed = [...fromHostLink(), payload(NETWORK_HEADER, source, addressBytes), lookup('rates')];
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
