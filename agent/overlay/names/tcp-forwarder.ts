/**
 * Forwards the DNS queries that a container sent over TCP to the upstream resolver, also over TCP. UDP would
 * truncate the response for which the client chose TCP.
 *
 * Each query gets its own connection, because Docker's resolver handles the queries of one connection one
 * after the other.
 */
import { Socket } from 'node:net';
import { addAbortSignal } from 'node:stream';
import { isResponseTo } from '../../../proto/names/forwarding.ts';
import { FrameReader, frame } from '../../../proto/names/tcp-framing.ts';
import { SerialQueue } from '../../platform/base/serial-queue.ts';
import { close } from '../../platform/io/libc.ts';
import { connectUpstream } from './dns-sockets.ts';

const RESPONSE_MAX_BYTES = 0xffff;

export class TcpForwarder {
  readonly #openSocket: () => Promise<number>;
  /**
   * A container requests one socket at a time, so it cannot fill the helper's queue, which all containers
   * share.
   */
  readonly #queue = new SerialQueue();

  /** `openSocket` opens a TCP socket in the container's network namespace. */
  constructor(openSocket: () => Promise<number>) {
    this.#openSocket = openSocket;
  }

  /** Rejects if the upstream resolver does not respond. */
  async forward(query: Uint8Array, upstream: string, signal: AbortSignal): Promise<Uint8Array> {
    return exchangeOverTcp(await this.#queue.run(() => this.#connect(upstream, signal)), query);
  }

  async #connect(upstream: string, signal: AbortSignal): Promise<Socket> {
    signal.throwIfAborted();
    const fd = await this.#openSocket();
    try {
      signal.throwIfAborted();
      connectUpstream(fd, upstream);
    } catch (error) {
      close(fd);
      throw error;
    }
    return addAbortSignal(signal, new Socket({ fd, readable: true, writable: true }));
  }
}

/**
 * Sends one query, resolves to the response and closes the socket. Rejects if the connection ends before
 * that, or if another message arrives.
 */
export async function exchangeOverTcp(socket: Socket, query: Uint8Array): Promise<Uint8Array> {
  socket.write(frame(query));
  const reader = new FrameReader(RESPONSE_MAX_BYTES);
  for await (const chunk of socket) {
    const [response] = reader.read(chunk as Uint8Array);
    if (!(response instanceof Uint8Array)) continue;
    // TIME_WAIT would hold the port for a minute, so 500 queries a second would use up all ports.
    socket.resetAndDestroy();
    if (isResponseTo(query, response)) return response;
    throw new Error('the response does not belong to the query');
  }
  throw new Error('the upstream resolver closed the connection');
}
