/**
 * Answers the DNS queries that endpoints with `hasGatewayDns` send to their gateway address. Firewall rules
 * (agent/overlay/gateway/dns-table.ts) redirect these queries to free ports on the host link's address, so a
 * DNS server of the host keeps port 53. No socket is in a container's network namespace, where it would keep
 * that namespace alive.
 *
 * The source address identifies the endpoint: the source guard vouches for it, and the subnets that are
 * routed through the host link do not overlap. Any other sender gets no response.
 *
 * The descriptor store keeps the sockets, so their ports stay the same over a restart. Queries wait in them,
 * or in the TAP of their container if they were sent while no packet core ran.
 */
import type { Verdict } from '../../../proto/names/answer.ts';
import type { Transport } from '../../../proto/names/message.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { canonicalIp, ipFamily } from '../../platform/config/address.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { SOCK_CLOEXEC, SOCK_DGRAM, SOCK_NONBLOCK, SOCK_STREAM, socket } from '../../platform/io/libc.ts';
import { closeAll } from '../../platform/io/sockets/passed-descriptors.ts';
import { addressFamily } from '../../platform/io/sockaddr.ts';
import { socketKind } from '../../platform/io/sockets/socket-kind.ts';
import { systemError } from '../../platform/io/system-error.ts';
import { ContainerQueries } from './container-queries.ts';
import type { QueryOptions, QueryRouter } from './container-queries.ts';
import { DnsListener } from './dns-listener.ts';
import { bindToFreePort } from './dns-sockets.ts';
import type { Ports } from './redirection.ts';

export interface GatewayResolverOptions extends Pick<QueryOptions, 'count'> {
  /** `endpoint` is the ID of the endpoint that sent the query. */
  readonly answer: (endpoint: string, query: Uint8Array, transport: Transport) => Verdict;
  readonly pendingNames: (endpoint: string) => Promise<void> | undefined;
  /** `closed` is aborted when the endpoint is no client any more. */
  readonly routerOf: (endpoint: string, closed: AbortSignal) => QueryRouter;
  readonly descriptors: Pick<DescriptorStore, 'take' | 'keep' | 'drop'>;
  readonly log: Log;
}

/** All endpoints share the UDP socket. The kernel limits the size to net.core.rmem_max. */
const RECEIVE_BUFFER_BYTES = 4 << 20;

export class GatewayResolver {
  readonly #options: GatewayResolverOptions;
  readonly #listeners = new Map<4 | 6, DnsListener>();
  readonly #failures = new Map<4 | 6, Error>();
  /** For each address family, maps the addresses of the clients to the IDs of their endpoints. */
  readonly #addresses = { 4: new Map<string, string>(), 6: new Map<string, string>() };
  /** The number of these addresses that each endpoint has. */
  readonly #addressCounts = new Map<string, number>();
  /** The endpoints that have sent a query, by ID. */
  readonly #clients = new Map<string, ContainerQueries>();
  #isStarted = false;
  #isClosed = false;

  constructor(options: GatewayResolverOptions) {
    this.#options = options;
  }

  /** The IDs of the endpoints whose queries are answered. */
  get endpoints(): Iterable<string> {
    return this.#addressCounts.keys();
  }

  /** Answers the queries from this address as those of the endpoint. */
  addClient(ip: string, endpoint: string): void {
    this.removeClient(ip);
    this.#addresses[ipFamily(ip)].set(ip, endpoint);
    this.#addressCounts.set(endpoint, (this.#addressCounts.get(endpoint) ?? 0) + 1);
  }

  removeClient(ip: string): void {
    const addresses = this.#addresses[ipFamily(ip)];
    const id = addresses.get(ip);
    if (id === undefined) return;
    addresses.delete(ip);
    if (addresses.size === 0) this.#failures.delete(ipFamily(ip));
    const count = this.#addressCounts.get(id)! - 1;
    this.#addressCounts.set(id, count);
    if (count > 0) return;
    this.#addressCounts.delete(id);
    this.#closeClient(id);
  }

  /**
   * Listens on the host link's address, unless it already does, and resolves to the ports. Resolves to
   * undefined after a failure, which `findings` reports. Calls for one address family must not overlap.
   */
  async listen(address: string): Promise<Ports | undefined> {
    const family = ipFamily(address);
    if (!this.#isClosed && !this.#listeners.has(family)) await this.#open(family, address);
    return this.#listeners.get(family)?.ports;
  }

  /** Queries wait until this call. Call it when the packet core can deliver responses. */
  start(): void {
    this.#isStarted = true;
  }

  findings(): Finding[] {
    return Array.from(this.#failures, ([family, { message }]) => ({
      check: 'names',
      severity: 'warn',
      what: `containers get no DNS responses from their IPv${family} gateway address: ${message}`,
      cure: 'Fix that error. overlayd tries again every minute.',
    }));
  }

  /**
   * Stops answering. Queries wait in the sockets until `close`, and under a service manager for the next run.
   */
  suspend(): void {
    this.#isClosed = true;
    for (const id of this.#clients.keys()) this.#closeClient(id);
    for (const listener of this.#listeners.values()) listener.suspend();
  }

  close(): void {
    this.suspend();
    for (const listener of this.#listeners.values()) listener.close();
    this.#listeners.clear();
  }

  async #open(family: 4 | 6, address: string): Promise<void> {
    const { descriptors, log } = this.#options;
    const name = `dns/gateway${family}`;
    try {
      const listener = await DnsListener.open(family, ...this.#socketsOf(name, address));
      const { udp, tcp } = listener;
      udp.setRecvBufferSize(RECEIVE_BUFFER_BYTES);
      udp.on('message', (query, from) => this.#queriesOf(from.address)?.handleDatagram(udp, query, from));
      tcp.on('connection', (connection) => {
        const queries = this.#queriesOf(connection.remoteAddress ?? '');
        if (queries === undefined) connection.destroy();
        else queries.handleConnection(connection);
      });
      // A socket stays usable after a failed receive or accept.
      for (const each of [udp, tcp])
        each.on('error', (err: Error) =>
          log.debug({ err }, 'a DNS socket on the host link reported an error'),
        );
      this.#listeners.set(family, listener);
      this.#failures.delete(family);
      if (this.#isClosed) this.close();
    } catch (err) {
      descriptors.drop(name);
      if (!this.#failures.has(family)) log.warn({ err }, `cannot listen for DNS queries on ${address}`);
      this.#failures.set(family, err as Error);
    }
  }

  /**
   * Returns the sockets that the earlier run has stored under this name, or stores new ones. Throws
   * OverlaydError.
   */
  #socketsOf(name: string, address: string): [udp: number, tcp: number] {
    const { descriptors } = this.#options;
    const kept = descriptors.take(name);
    const [udp, tcp] = ['udp', 'tcp'].map((kind) => kept.find((fd) => socketKind(fd) === kind));
    if (udp !== undefined && tcp !== undefined) return [udp, tcp];
    if (kept.length > 0) descriptors.drop(name);
    closeAll(kept);
    const fds = openSockets(address);
    descriptors.keep(name, fds);
    return fds;
  }

  #queriesOf(source: string): ContainerQueries | undefined {
    const id = this.#addresses[ipFamily(source)].get(canonicalIp(source) ?? '');
    return id === undefined ? undefined : this.#clients.getOrInsertComputed(id, () => this.#openClient(id));
  }

  #openClient(id: string): ContainerQueries {
    const { answer, pendingNames, count, routerOf } = this.#options;
    return new ContainerQueries(
      {
        answer: (query, transport) => answer(id, query, transport),
        isReady: () => this.#isStarted,
        pendingNames: () => pendingNames(id),
        count,
      },
      (closed) => routerOf(id, closed),
    );
  }

  #closeClient(id: string): void {
    this.#clients.get(id)?.close();
    this.#clients.delete(id);
  }
}

/** Throws OverlaydError. */
function openSockets(address: string): [udp: number, tcp: number] {
  const opened: number[] = [];
  const open = (type: number): number => {
    const fd = socket(addressFamily(address), type | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) throw systemError('OVL_NAMES', 'cannot open a DNS socket');
    opened.push(fd);
    bindToFreePort(fd, address);
    return fd;
  };
  try {
    return [open(SOCK_DGRAM), open(SOCK_STREAM)];
  } catch (error) {
    closeAll(opened);
    throw error;
  }
}
