/**
 * Handles the DNS queries of one container, whichever sockets they arrive on. Each query passes the
 * container's rate limit, and is then answered, forwarded or refused, and counted.
 */
import type { RemoteInfo, Socket as UdpSocket } from 'node:dgram';
import type { Socket } from 'node:net';
import type { Verdict } from '../../../proto/names/answer.ts';
import { RCODE, writeFailure } from '../../../proto/names/message.ts';
import type { Transport } from '../../../proto/names/message.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { QueryGate } from './query-gate.ts';
import { TcpConnections } from './tcp-connections.ts';

export type Outcome = 'answered' | 'forwarded' | 'denied' | 'malformed' | 'flood';

export interface QueryOptions {
  readonly answer: (query: Uint8Array, transport: Transport) => Verdict;
  /** Queries wait while this returns false. */
  readonly isReady: () => boolean;
  /**
   * Returns a promise while names of other hosts may be missing. A query for an unknown name waits for it,
   * and is then looked up again, because the upstream resolver would respond with NXDOMAIN.
   */
  readonly pendingNames?: () => Promise<void> | undefined;
  readonly count: (outcome: Outcome) => void;
}

/** The container's rate limit, which also covers the work on its responses. */
export type Gate = Pick<QueryGate, 'admit' | 'charge'>;

export interface Forwarder {
  /**
   * Calls `respond` at most once. Returns false, and drops the query, if too many queries wait for a
   * response.
   */
  forwardUdp(query: Uint8Array, respond: (response: Uint8Array) => void, gate: Gate): boolean;
  /** Must settle after `signal` is aborted. */
  forwardTcp(query: Uint8Array, signal: AbortSignal, gate: Gate): Promise<Uint8Array>;
}

/** Gets the queries for names that overlayd does not know. */
export interface Upstream extends Forwarder {
  /** A query that the upstream resolver must not get is refused. */
  accepts(query: Uint8Array): boolean;
}

/**
 * The forwarder for a query, the response to a query that must not leave, or a promise after which the query
 * is handled again.
 */
export type Route = Forwarder | Uint8Array | Promise<void>;

/** Decides whether a query leaves, and through which upstream resolver. */
export interface QueryRouter extends Pick<Upstream, 'accepts'> {
  /** `sinceMs` is the time of the query's first handling. */
  route(query: Uint8Array, sinceMs: number): Route;
}

/** For the rate limit, every 512 bytes of a response count as one further query. */
const BYTES_PER_QUERY = 512;
/** Forwarding over TCP opens a connection, which costs as much as this number of queries. */
const TCP_FORWARD_QUERIES = 10;
/** The limit on UDP queries that wait for names or rules. */
const DEFERRED_MAX = 1_024;

export class ContainerQueries {
  readonly #options: QueryOptions;
  readonly #router: QueryRouter;
  readonly #gate: QueryGate;
  readonly #connections: TcpConnections;
  readonly #closing = new AbortController();
  #deferredCount = 0;

  /** The signal for `routerOf` is aborted by `close`. */
  constructor(options: QueryOptions, routerOf: (closed: AbortSignal) => QueryRouter) {
    this.#options = options;
    this.#router = routerOf(this.#closing.signal);
    this.#gate = new QueryGate(options.isReady);
    this.#connections = new TcpConnections({
      gate: this.#gate,
      answer: (query) => this.#answer(query, 'tcp'),
      forward: (query, signal) => this.#forwardTcp(query, signal),
      count: options.count,
    });
  }

  get #isClosed(): boolean {
    return this.#closing.signal.aborted;
  }

  /** The response is sent through `socket`, which must stay open until `close`. */
  handleDatagram(socket: UdpSocket, query: Uint8Array, { address, port }: RemoteInfo): void {
    const { count } = this.#options;
    const respond = (response: Uint8Array): void => {
      // A datagram that cannot be sent counts as lost, and the container repeats its query.
      if (!this.#isClosed) socket.send(response, port, address, () => undefined);
    };
    const isAdmitted = this.#gate.admit(() => {
      // A container can send from port 0 through a raw socket, and `send` throws for that port.
      if (port === 0) count('malformed');
      else this.#handleUdp(query, respond);
    });
    if (!isAdmitted) count('flood');
  }

  /** Takes a socket that was accepted with `allowHalfOpen`. */
  handleConnection(socket: Socket): void {
    this.#connections.accept(socket);
  }

  close(): void {
    this.#closing.abort();
    this.#connections.close();
    this.#gate.close();
  }

  #handleUdp(query: Uint8Array, respond: (response: Uint8Array) => void, sinceMs = monotonicMs()): void {
    if (this.#isClosed) return;
    const { count } = this.#options;
    const verdict = this.#answer(query, 'udp');
    if (verdict === 'malformed') return;
    if (verdict !== 'unknown') return respond(verdict);
    const route = this.#route(query, sinceMs);
    if (route instanceof Uint8Array) return respond(route);
    if (!(route instanceof Promise))
      return count(route.forwardUdp(query, respond, this.#gate) ? 'forwarded' : 'flood');
    if (this.#deferredCount >= DEFERRED_MAX) return count('flood');
    this.#deferredCount++;
    void route.then(() => {
      this.#deferredCount--;
      this.#handleUdp(query, respond, sinceMs);
    });
  }

  async #forwardTcp(query: Uint8Array, signal: AbortSignal): Promise<Uint8Array> {
    const sinceMs = monotonicMs();
    let route: Route;
    while ((route = this.#route(query, sinceMs)) instanceof Promise) {
      await route;
      if (this.#isClosed) throw new Error('the resolver was closed');
      const verdict = this.#answer(query, 'tcp');
      if (typeof verdict !== 'string') return verdict;
    }
    if (route instanceof Uint8Array) return route;
    this.#options.count('forwarded');
    this.#gate.charge(TCP_FORWARD_QUERIES);
    return route.forwardTcp(query, signal, this.#gate);
  }

  #route(query: Uint8Array, sinceMs: number): Route {
    const route = this.#options.pendingNames?.() ?? this.#router.route(query, sinceMs);
    if (route instanceof Uint8Array) this.#options.count('denied');
    return route;
  }

  /** Returns `unknown` for a query that the caller must forward and count. */
  #answer(query: Uint8Array, transport: Transport): Verdict {
    const { answer, count } = this.#options;
    let verdict = answer(query, transport);
    if (verdict === 'unknown' && !this.#router.accepts(query)) verdict = writeFailure(query, RCODE.refused);
    if (verdict === 'malformed') count(verdict);
    else if (verdict !== 'unknown') {
      count('answered');
      this.#gate.charge(Math.floor(verdict.length / BYTES_PER_QUERY));
    }
    return verdict;
  }
}
