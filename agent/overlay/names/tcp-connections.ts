/**
 * Serves the DNS connections of one container (RFC 7766). A client may send queries without waiting for
 * responses, and a slow forwarded query does not delay the responses to later ones.
 *
 * A connection is not read while its client does not read, or while too many of its queries are being
 * forwarded. With the limits on connections and message size, this bounds the memory and the descriptors that
 * a container can occupy.
 */
import { once } from 'node:events';
import type { Socket } from 'node:net';
import type { Verdict } from '../../../proto/names/answer.ts';
import { QUERY_MAX_BYTES, writeFailure } from '../../../proto/names/message.ts';
import { FrameReader, frame } from '../../../proto/names/tcp-framing.ts';
import { hasFreeSlot } from '../../platform/base/findings/limits.ts';
import { turnAt } from './query-gate.ts';
import type { QueryGate } from './query-gate.ts';

export interface TcpOptions {
  readonly gate: Pick<QueryGate, 'admit'>;
  /** Returns the response to a query, or the reason why there is none, and counts the outcome. */
  readonly answer: (query: Uint8Array) => Verdict;
  /** Resolves to the response of the upstream resolver. Must settle after `signal` is aborted. */
  readonly forward: (query: Uint8Array, signal: AbortSignal) => Promise<Uint8Array>;
  readonly count: (outcome: 'malformed' | 'flood') => void;
  readonly idleMs?: number;
}

export const CONNECTIONS_MAX = 128;
/** The limit for all containers together, so that they cannot use up the daemon's file descriptors. */
const ALL_CONNECTIONS_MAX = 2_048;
export const FORWARDS_MAX = 4;
/**
 * The idle timeout exceeds the 12 s in which Docker tries three DNS servers. Only complete messages restart
 * it.
 */
const IDLE_MS = 15_000;

export class TcpConnections {
  static #allCount = 0;
  readonly #options: TcpOptions;
  readonly #sockets = new Set<Socket>();

  constructor(options: TcpOptions) {
    this.#options = options;
  }

  /** Takes a socket that was accepted with `allowHalfOpen`. */
  accept(socket: Socket): void {
    const own = this.#sockets.size;
    if (own >= CONNECTIONS_MAX || !hasFreeSlot(own, TcpConnections.#allCount, ALL_CONNECTIONS_MAX)) {
      socket.destroy();
      return this.#options.count('flood');
    }
    this.#sockets.add(socket);
    TcpConnections.#allCount++;
    void new Connection(socket, this.#options).serve().then(() => {
      this.#sockets.delete(socket);
      TcpConnections.#allCount--;
    });
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy();
  }
}

class Connection {
  readonly #socket: Socket;
  readonly #options: TcpOptions;
  readonly #forwards = new Set<Promise<void>>();
  readonly #closing = new AbortController();
  readonly #idle: NodeJS.Timeout;

  constructor(socket: Socket, options: TcpOptions) {
    this.#socket = socket;
    this.#options = options;
    this.#idle = setTimeout(() => socket.destroy(), options.idleMs ?? IDLE_MS);
    socket.on('error', () => undefined);
  }

  /** Resolves when the socket is closed and its forwarded queries have ended. Never rejects. */
  async serve(): Promise<void> {
    const closed = new Promise((resolve) => this.#socket.once('close', resolve)).then(() =>
      this.#closing.abort(),
    );
    try {
      await this.#readQueries();
      // The client has closed its direction, and may still wait for responses.
      await Promise.all(this.#forwards);
      this.#socket.end();
    } catch {
      this.#socket.destroy();
    }
    await Promise.all([closed, ...this.#forwards]);
    clearTimeout(this.#idle);
  }

  /** Rejects if the connection ends early. */
  async #readQueries(): Promise<void> {
    const reader = new FrameReader(QUERY_MAX_BYTES);
    for await (const chunk of this.#socket.iterator({ destroyOnReturn: false })) {
      for (const query of reader.read(chunk as Uint8Array)) {
        await this.#nextTurn();
        if (query === 'too-long') this.#options.count('malformed');
        if (query === 'too-long' || !this.#handle(query)) throw new Error('malformed query');
      }
    }
  }

  async #nextTurn(): Promise<void> {
    const { signal } = this.#closing;
    if (this.#forwards.size >= FORWARDS_MAX) await Promise.race(this.#forwards);
    if (this.#socket.writableNeedDrain) await once(this.#socket, 'drain', { signal });
    const isAdmitted = await turnAt(this.#options.gate);
    if (!isAdmitted) this.#options.count('flood');
    if (!isAdmitted || this.#socket.destroyed) throw new Error('the connection has ended');
  }

  /** Returns false for a malformed query. */
  #handle(query: Uint8Array): boolean {
    this.#idle.refresh();
    const verdict = this.#options.answer(query);
    if (verdict === 'unknown') {
      const forward: Promise<void> = this.#options
        .forward(query, this.#closing.signal)
        .catch(() => writeFailure(query))
        .then((response) => {
          this.#forwards.delete(forward);
          this.#send(response);
        });
      this.#forwards.add(forward);
    } else if (verdict !== 'malformed') this.#send(verdict);
    return verdict !== 'malformed';
  }

  #send(response: Uint8Array): void {
    if (this.#socket.destroyed) return;
    this.#idle.refresh();
    this.#socket.write(frame(response));
  }
}
