/** A UDP socket of the control plane at this host's underlay address; it follows the host to another one. */
import type { Socket } from 'node:dgram';
import { isIPv6 } from 'node:net';
import type { Address } from '../../proto/env.ts';
import { numericSocket, sendDatagram } from './numeric-socket.ts';
import { transmitSocket } from './udp.ts';

export interface UnderlaySocketOptions {
  readonly onMessage?: (bytes: Uint8Array, from: Address) => void;
  /** Sets DF on everything that it sends. */
  readonly neverFragments?: boolean;
}

export class UnderlaySocket {
  /** How often any of them has got a port. */
  static binds = 0;
  readonly #options: UnderlaySocketOptions;
  #socket: Socket;

  /** Throws OverlaydError where DF is wanted and no such socket can be had. */
  constructor(addr: string, options: UnderlaySocketOptions = {}) {
    this.#options = options;
    this.#socket = this.#open(addr);
  }

  /** Throws as the constructor does; the old socket stays then. */
  setAddress(addr: string): void {
    const next = this.#open(addr);
    this.#socket.close();
    this.#socket = next;
  }

  /** What is lost is repeated by the protocols above; `done` hears why, where somebody wants to know. */
  send(bytes: Uint8Array, to: Address, done?: (error: Error | null) => void): void {
    sendDatagram(this.#socket, bytes, to, done);
  }

  /** That it sends from; undefined: not bound yet. */
  get port(): number | undefined {
    try {
      return this.#socket.address().port;
    } catch {
      return undefined;
    }
  }

  close(): void {
    this.#socket.close();
  }

  #open(addr: string): Socket {
    const { onMessage, neverFragments = false } = this.#options;
    const fd = neverFragments ? transmitSocket(addr) : undefined;
    const socket = numericSocket(isIPv6(addr) ? 6 : 4);
    socket.on('error', () => undefined);
    socket.on('message', (bytes, { address, port }) => onMessage?.(bytes, { ip: address, port }));
    socket.bind(fd === undefined ? { address: addr, port: 0 } : { fd }, () => UnderlaySocket.binds++);
    return socket;
  }
}
