import { connect } from 'node:net';
import type { Socket } from 'node:net';
import type { Address } from '../../../proto/env.ts';
import type { StreamAction, SwimNode } from '../../../proto/swim/interface.ts';

/**
 * TCP streams of a membership object: maps sockets to stream ids, and socket events to `handleStream*`. The
 * protocol object controls the deadlines.
 */
export interface GossipStreamsOptions {
  readonly bindAddr: string;
  readonly swim: SwimNode;
  readonly clock: { now(): number };
  /** Time for a slow reader to take the buffered data after an orderly end. */
  readonly lingerMs?: number;
}

const LINGER_MS = 10_000;

export class GossipStreams {
  readonly #options: GossipStreamsOptions;
  /** Called after data or events were passed to the protocol object. */
  readonly #onHandled: () => void;
  readonly #sockets = new Map<number, Socket>();
  /** Finished sockets that are still flushing. */
  readonly #lingering = new Set<Socket>();
  #bindAddr: string;
  #nextAcceptId = 2;

  constructor(options: GossipStreamsOptions, onHandled: () => void) {
    this.#options = options;
    this.#bindAddr = options.bindAddr;
    this.#onHandled = onHandled;
  }

  /**
   * Sets the source address of new streams. Open ones are kept. Those that are still connecting fail, because
   * their request would announce the former address.
   */
  setAddress(bindAddr: string): void {
    this.#bindAddr = bindAddr;
    for (const socket of this.#sockets.values())
      if (socket.connecting) socket.destroy(new Error('the address of this host has changed'));
  }

  /** `reachedAt`: see `SwimNode.handleStreamOpen`. */
  accept(socket: Socket, from: Address, reachedAt?: string): void {
    const id = this.#nextAcceptId;
    this.#nextAcceptId += 2;
    this.#attach(id, socket);
    this.#hand((swim, now) => swim.handleStreamOpen(now, id, from, reachedAt));
  }

  /** With `isAnySource`, the kernel chooses the source address of a new stream. */
  perform(action: StreamAction, isAnySource = false): void {
    if (action.type === 'dial') {
      this.#dial(action, isAnySource);
      return;
    }
    const socket = this.#sockets.get(action.id);
    if (socket === undefined) return;
    if (action.type === 'write') {
      if (socket.writableLength <= (action.bufferMaxBytes ?? Infinity)) socket.write(action.bytes);
      else socket.destroy(new Error('the peer does not read'));
    } else if (action.type === 'end') {
      socket.end();
      if (socket.readableEnded) this.#linger(socket);
    } else this.#release(action.id, socket);
  }

  closeAll(): void {
    for (const socket of [...this.#sockets.values(), ...this.#lingering]) socket.destroy();
    this.#sockets.clear();
    this.#lingering.clear();
  }

  #dial({ id, to, timeoutMs }: Extract<StreamAction, { type: 'dial' }>, isAnySource: boolean): void {
    const bindAddr = this.#bindAddr;
    const isWildcard = isAnySource || bindAddr === '0.0.0.0' || bindAddr === '::';
    const socket = connect({
      host: to.ip,
      port: to.port,
      allowHalfOpen: true,
      noDelay: true,
      ...(!isWildcard && { localAddress: bindAddr }),
    });
    this.#attach(id, socket);
    const giveUp = (): void => void (socket.connecting && socket.destroy(new Error('connection timed out')));
    // A late host runs its timers before it learns that the kernel has connected.
    const timer = setTimeout(() => setImmediate(giveUp), timeoutMs);
    socket.once('connect', () => {
      clearTimeout(timer);
      this.#hand((swim, now) => swim.handleStreamConnect(now, id));
    });
    socket.once('close', () => clearTimeout(timer));
  }

  #attach(id: number, socket: Socket): void {
    this.#sockets.set(id, socket);
    socket.on('data', (bytes: Buffer) => {
      if (this.#isOurs(id, socket)) this.#hand((swim, now) => swim.handleStreamData(now, id, bytes));
    });
    socket.on('end', () => {
      // The protocol may be finished with the stream and take no further action.
      if (socket.writableEnded) this.#linger(socket);
      if (this.#isOurs(id, socket)) this.#hand((swim, now) => swim.handleStreamEnd(now, id, undefined));
    });
    socket.on('error', (error) => {
      if (!this.#isOurs(id, socket)) return;
      this.#sockets.delete(id);
      this.#hand((swim, now) => swim.handleStreamEnd(now, id, error.message));
    });
    socket.on('close', () => {
      this.#lingering.delete(socket);
      if (!this.#isOurs(id, socket)) return;
      this.#sockets.delete(id);
      this.#hand((swim, now) => swim.handleStreamEnd(now, id, 'connection closed'));
    });
  }

  /** Flushes written data if the stream was ended; otherwise closes it immediately. */
  #release(id: number, socket: Socket): void {
    this.#sockets.delete(id);
    if (!socket.writableEnded || socket.writableFinished) {
      socket.destroy();
      return;
    }
    this.#linger(socket);
    socket.destroySoon();
  }

  #linger(socket: Socket): void {
    if (socket.destroyed || this.#lingering.has(socket)) return;
    this.#lingering.add(socket);
    const timer = setTimeout(() => socket.destroy(), this.#options.lingerMs ?? LINGER_MS);
    socket.once('close', () => clearTimeout(timer));
  }

  #isOurs(id: number, socket: Socket): boolean {
    return this.#sockets.get(id) === socket;
  }

  #hand(run: (swim: SwimNode, now: number) => void): void {
    run(this.#options.swim, this.#options.clock.now());
    this.#onHandled();
  }
}
