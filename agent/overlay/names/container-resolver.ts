/**
 * Answers the DNS queries of one network namespace over UDP and TCP. Queries for other names are forwarded to
 * the upstream resolver, or refused if there is none. A forwarded UDP query changes only in its ID. All
 * queues are bounded, and queries that exceed them are dropped and counted.
 */
import { randomInt } from 'node:crypto';
import type { Socket } from 'node:dgram';
import { viewOf } from '../../../proto/bytes.ts';
import { isResponseTo } from '../../../proto/names/forwarding.ts';
import { DNS_PORT } from '../../../proto/names/message.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { SerialQueue } from '../../platform/base/serial-queue.ts';
import { redirectAdded, redirectRemoved } from '../../platform/conntrack/redirect.ts';
import type { Redirect } from '../../platform/conntrack/redirect.ts';
import { close } from '../../platform/io/libc.ts';
import { bindOwnPortId } from '../../platform/io/netlink/netlink.ts';
import { closeAll } from '../../platform/io/sockets/passed-descriptors.ts';
import type { NamespaceSockets } from '../../platform/io/sockets/socket-source.ts';
import { ContainerQueries } from './container-queries.ts';
import type { QueryOptions, QueryRouter, Upstream } from './container-queries.ts';
import { DnsListener, udpSocketOn } from './dns-listener.ts';
import { bindToFreePort, bypassRedirect } from './dns-sockets.ts';
import { limitAccess, redirectQueries, removeRedirect } from './redirection.ts';
import type { ResolverAccess } from './redirection.ts';
import { TcpForwarder } from './tcp-forwarder.ts';

export interface ResolverOptions extends QueryOptions {
  /** The IPv4 address of the name server that the container sends its queries to. */
  readonly intercept: string;
  /** The IPv4 address of the resolver for all other names, as seen from the container. */
  readonly upstream?: string;
  /** Returns a router that applies network policy in front of the given upstream resolver. */
  readonly police?: (upstream: Upstream, closed: AbortSignal) => QueryRouter;
  /** The first value of `setAccess`. The default is `all`. */
  readonly access?: ResolverAccess;
  /** Opens a TCP socket in the container's network namespace. Throws OverlaydError. */
  readonly openTcpSocket: () => Promise<number>;
  /** A socket failed. The resolver must be closed and opened again. */
  onFailure(error: Error): void;
  /** Stale conntrack entries could not be deleted. The resolver keeps working. */
  onConntrackFailure(error: Error): void;
}

/** All descriptors of a resolver, bound and marked. */
export type ResolverSockets = readonly [udp: number, forward: number, netlink: number, tcp: number];

interface Sockets {
  readonly listener: DnsListener;
  /** Sends UDP queries to the upstream resolver. */
  readonly forward: Socket;
  readonly netlink: number;
}

/** The sender of a forwarded UDP query. */
interface Client {
  readonly id: number;
  /** The query as it was forwarded. */
  readonly query: Uint8Array;
  readonly respond: (response: Uint8Array) => void;
}

/** The limit on forwarded UDP queries that wait for a response. At the limit, the oldest is forgotten. */
const WAITING_MAX = 1_024;

export class ContainerResolver {
  /** The descriptors are valid until `suspend` or `close`. */
  readonly descriptors: ResolverSockets;
  readonly #options: ResolverOptions;
  readonly #sockets: Sockets;
  readonly #redirect: Redirect;
  readonly #queries: ContainerQueries;
  readonly #waiting = new Map<number, Client>();
  /** The netlink socket serves one conntrack dump at a time. */
  readonly #sweeps = new SerialQueue();
  #isSuspended = false;
  #access: ResolverAccess;

  private constructor(options: ResolverOptions, sockets: Sockets, descriptors: ResolverSockets) {
    const { listener, forward } = sockets;
    const { udp, tcp } = listener;
    this.descriptors = descriptors;
    const forwarder = new TcpForwarder(options.openTcpSocket);
    this.#options = options;
    this.#sockets = sockets;
    this.#access = options.access ?? 'all';
    this.#redirect = { address: options.intercept, port: DNS_PORT, toPort: listener.ports.udp };
    const upstream: Upstream = {
      accepts: () => options.upstream !== undefined,
      forwardUdp: (query, respond) => this.#forwardUdp(query, respond),
      forwardTcp: (query, signal) => forwarder.forward(query, options.upstream!, signal),
    };
    this.#queries = new ContainerQueries(
      options,
      (closed) => options.police?.(upstream, closed) ?? { ...upstream, route: () => upstream },
    );
    udp.on('message', (query, from) => this.#queries.handleDatagram(udp, query, from));
    tcp.on('connection', (socket) => this.#queries.handleConnection(socket));
    forward.on('message', (response, from) => {
      if (from.address === options.upstream) this.#handleUpstreamResponse(response);
    });
    for (const socket of [udp, tcp, forward]) socket.on('error', (error: Error) => options.onFailure(error));
  }

  /**
   * Takes new descriptors, or those of an earlier run's resolver. It owns them also when it throws
   * OverlaydError, and no redirect is left then.
   */
  static async open(
    given: NamespaceSockets['names'] | ResolverSockets,
    options: ResolverOptions,
  ): Promise<ContainerResolver> {
    const descriptors = given.length === 4 ? given : await completed(given, options);
    const [udpFd, forwardFd, netlink, tcpFd] = descriptors;
    const opening = [DnsListener.open(4, udpFd, tcpFd), udpSocketOn(4, forwardFd)] as const;
    let resolver: ContainerResolver;
    try {
      const [listener, forward] = await Promise.all(opening);
      const failure = redirectQueries(netlink, options.intercept, listener.ports, options.access ?? 'all');
      if (failure !== undefined) throw refusedRule(failure);
      resolver = new ContainerResolver(options, { listener, forward, netlink }, descriptors);
    } catch (error) {
      removeRedirect(netlink);
      close(netlink);
      for (const result of await Promise.allSettled(opening))
        if (result.status === 'fulfilled') result.value.close();
      throw error;
    }
    await resolver.deleteStaleEntries();
    return resolver;
  }

  /** Closes or opens Docker's resolver, which listens at the intercepted address. */
  setAccess(access: ResolverAccess): void {
    if (access === this.#access || this.#isSuspended) return;
    this.#access = access;
    const failure = limitAccess(this.#sockets.netlink, this.#options.intercept, access);
    if (failure !== undefined) this.#options.onFailure(refusedRule(failure));
  }

  /**
   * Deletes the conntrack entries that lead to the upstream resolver: those of clients that would bypass the
   * redirect, and that of the forwarded queries, which is stale when Docker's resolver has moved to another
   * port. Never rejects.
   */
  deleteStaleEntries(): Promise<void> {
    return this.#sweeps.run(async () => {
      if (this.#isSuspended) return;
      await redirectAdded(this.#sockets.netlink, this.#redirect).catch((error: Error) => {
        // The removal of the redirect interrupts a dump.
        if (!this.#isSuspended) this.#options.onConntrackFailure(error);
      });
    });
  }

  /**
   * Stops answering. The redirect stays, and queries wait in the sockets. Call `close` or `leave` afterwards.
   */
  suspend(): void {
    if (this.#isSuspended) return;
    this.#isSuspended = true;
    this.#queries.close();
    this.#sockets.listener.suspend();
    this.#sockets.forward.close();
  }

  /**
   * Closes this process's descriptors, and leaves the redirect to the other holder of the netlink socket.
   * Never rejects.
   */
  async leave(): Promise<void> {
    this.suspend();
    this.#sockets.listener.close();
    await this.#sweeps.drained();
    close(this.#sockets.netlink);
  }

  /** Removes the redirect synchronously, so another resolver can be opened at once. Never rejects. */
  async close(): Promise<void> {
    const { netlink } = this.#sockets;
    removeRedirect(netlink);
    void this.#sweeps
      .run(() => redirectRemoved(netlink, this.#redirect))
      .catch((error: Error) => this.#options.onConntrackFailure(error));
    await this.leave();
  }

  #forwardUdp(query: Uint8Array, respond: Client['respond']): true {
    const view = viewOf(query);
    // An unpredictable ID makes it harder to forge the response of a remote resolver (RFC 5452).
    let id: number;
    do id = randomInt(0x1_0000);
    while (this.#waiting.has(id));
    this.#waiting.set(id, { id: view.getUint16(0), query, respond });
    if (this.#waiting.size > WAITING_MAX) this.#waiting.delete(this.#waiting.keys().next().value!);
    view.setUint16(0, id);
    this.#sockets.forward.send(query, DNS_PORT, this.#options.upstream, ignore);
    return true;
  }

  #handleUpstreamResponse(response: Uint8Array): void {
    if (response.length < 2) return;
    const view = viewOf(response);
    const id = view.getUint16(0);
    const client = this.#waiting.get(id);
    if (client === undefined || !isResponseTo(client.query, response)) return;
    this.#waiting.delete(id);
    view.setUint16(0, client.id);
    client.respond(response);
  }
}

/** Adds the TCP socket to new descriptors, and binds them. Closes all of them if it throws OverlaydError. */
async function completed(
  [udp, forward, netlink]: NamespaceSockets['names'],
  { openTcpSocket }: Pick<ResolverOptions, 'openTcpSocket'>,
): Promise<ResolverSockets> {
  const opened = [udp, forward, netlink];
  try {
    const tcp = await openTcpSocket();
    opened.push(tcp);
    for (const fd of [udp, tcp]) bindToFreePort(fd, '127.0.0.1');
    bypassRedirect(forward);
    bindOwnPortId(netlink);
    return [udp, forward, netlink, tcp];
  } catch (error) {
    closeAll(opened);
    throw error;
  }
}

/** A datagram that cannot be sent counts as lost, and the container repeats its query. */
function ignore(): void {}

function refusedRule(failure: string): OverlaydError {
  return new OverlaydError(
    'OVL_NAMES',
    `the kernel rejected the nftables rule that redirects DNS queries to overlayd: ${failure}`,
    {
      hint: 'Name resolution across hosts needs Linux 5.12 or newer with nf_tables (modules nft_chain_nat, nft_redir and nft_limit).',
    },
  );
}
