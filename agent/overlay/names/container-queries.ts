/**
 * Handles the DNS queries of one container, whichever sockets they arrive on. Each query passes the container's rate limit,
 * and is then answered, forwarded or refused, and counted.
 */
import type { RemoteInfo, Socket as UdpSocket } from 'node:dgram';
import type { Socket } from 'node:net';
import type { Verdict } from '../../../proto/names/answer.ts';
import { RCODE, writeFailure } from '../../../proto/names/message.ts';
import type { Transport } from '../../../proto/names/message.ts';
import { QueryGate } from './query-gate.ts';
import { TcpConnections } from './tcp-connections.ts';

export type Outcome = 'answered' | 'forwarded' | 'malformed' | 'flood';

export interface QueryOptions {
  readonly answer: (query: Uint8Array, transport: Transport) => Verdict;
  /** Queries wait while this returns false. */
  readonly isReady: () => boolean;
  readonly count: (outcome: Outcome) => void;
}

/** Gets the queries for names that overlayd does not know. */
export interface Upstream {
  /** A query that the upstream resolver must not get is refused. */
  accepts(query: Uint8Array): boolean;
  /** Calls `respond` at most once. Returns false, and drops the query, if too many queries wait for a response. */
  forwardUdp(query: Uint8Array, respond: (response: Uint8Array) => void): boolean;
  /** Must settle after `signal` is aborted. */
  forwardTcp(query: Uint8Array, signal: AbortSignal): Promise<Uint8Array>;
}

/** For the rate limit, every 512 bytes of a response count as one further query. */
const BYTES_PER_QUERY = 512;
/** Forwarding over TCP opens a connection, which costs as much as this number of queries. */
const TCP_FORWARD_QUERIES = 10;

export class ContainerQueries {
  readonly #options: QueryOptions;
  readonly #upstream: Upstream;
  readonly #gate: QueryGate;
  readonly #connections: TcpConnections;
  #isClosed = false;

  constructor(options: QueryOptions, upstream: Upstream) {
    this.#options = options;
    this.#upstream = upstream;
    this.#gate = new QueryGate(options.isReady);
    this.#connections = new TcpConnections({
      gate: this.#gate,
      answer: (query) => this.#answer(query, 'tcp'),
      forward: (query, signal) => {
        options.count('forwarded');
        this.#gate.charge(TCP_FORWARD_QUERIES);
        return upstream.forwardTcp(query, signal);
      },
      count: options.count,
    });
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
      if (port === 0) return count('malformed');
      if (this.#isClosed) return;
      const verdict = this.#answer(query, 'udp');
      if (verdict === 'unknown') count(this.#upstream.forwardUdp(query, respond) ? 'forwarded' : 'flood');
      else if (verdict !== 'malformed') respond(verdict);
    });
    if (!isAdmitted) count('flood');
  }

  /** Takes a socket that was accepted with `allowHalfOpen`. */
  handleConnection(socket: Socket): void {
    this.#connections.accept(socket);
  }

  close(): void {
    this.#isClosed = true;
    this.#connections.close();
    this.#gate.close();
  }

  /** Returns `unknown` for a query that the caller must forward and count. */
  #answer(query: Uint8Array, transport: Transport): Verdict {
    const { answer, count } = this.#options;
    let verdict = answer(query, transport);
    if (verdict === 'unknown' && !this.#upstream.accepts(query)) verdict = writeFailure(query, RCODE.refused);
    if (verdict === 'malformed') count(verdict);
    else if (verdict !== 'unknown') {
      count('answered');
      this.#gate.charge(Math.floor(verdict.length / BYTES_PER_QUERY));
    }
    return verdict;
  }
}
