/**
 * A connection between two processes of the same user, which carries JSON messages with file descriptors.
 * Node's own sockets cannot pass descriptors, so this is a SOCK_SEQPACKET socket (unix(7)) through FFI.
 */
import { chmodSync, rmSync } from 'node:fs';
import { resolve as absolutePath } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Signal } from '../../base/signal.ts';
import * as libc from '../libc.ts';
import { systemError } from '../system-error.ts';
import { receiveDescriptors, sendDescriptors } from './passed-descriptors.ts';
import { socketAddress } from './service-manager.ts';

const FLAGS = libc.SOCK_CLOEXEC | libc.SOCK_NONBLOCK;
const SO_PEERCRED = 17;
const MESSAGE_MAX_BYTES = 4_096;
/** SCM_MAX_FD of the kernel. */
const DESCRIPTORS_MAX = 253;

export interface Received {
  /** Undefined if the message is not JSON. */
  readonly message: unknown;
  /** The watcher owns them. */
  readonly fds: readonly number[];
}

export class MessageSocket {
  readonly received = new Signal<Received>();
  /** Resolves when either side has closed the connection. */
  readonly closed: Promise<void>;
  /** The other process, or 0 if it is in another PID namespace. */
  readonly pid: number;
  readonly #fd: number;
  readonly #unwatch: () => void;
  readonly #closing = new Signal();
  #isOpen = true;

  private constructor(fd: number, pid: number) {
    this.#fd = fd;
    this.pid = pid;
    this.closed = new Promise((resolve) => this.#closing.watch(resolve));
    this.#unwatch = libc.watchReadable(fd, () => this.#read());
  }

  /** Returns undefined unless a process of this user listens there. */
  static connect(path: string): MessageSocket | undefined {
    const address = addressOf(path);
    const fd = libc.socket(libc.AF_UNIX, libc.SOCK_SEQPACKET | FLAGS, 0);
    if (libc.connect(fd, address, address.length) === 0) return MessageSocket.#ifSameUser(fd);

    libc.close(fd);
    return undefined;
  }

  /** Replaces the file, and returns the function that stops listening. Throws the system's error. */
  static listen(path: string, onConnection: (socket: MessageSocket) => void): () => void {
    const address = addressOf(path);
    rmSync(path, { force: true });
    const fd = libc.socket(libc.AF_UNIX, libc.SOCK_SEQPACKET | FLAGS, 0);
    if (libc.bind(fd, address, address.length) < 0 || libc.listen(fd, 1) < 0) {
      const error = systemError('OVL_SOCKET_FAILED', `cannot listen on ${path}`);
      libc.close(fd);
      throw error;
    }
    chmodSync(path, 0o600);

    const unwatch = libc.watchReadable(fd, () => {
      const socket = MessageSocket.#ifSameUser(libc.accept(fd, FLAGS));
      if (socket !== undefined) onConnection(socket);
    });
    return () => {
      unwatch();
      libc.close(fd);
    };
  }

  static #ifSameUser(fd: number): MessageSocket | undefined {
    // struct ucred has the process, the user and the group.
    const peer = new Uint32Array(3);
    const length = new Uint8Array(Int32Array.of(peer.byteLength).buffer);
    const result = libc.getsockopt(fd, libc.SOL_SOCKET, SO_PEERCRED, new Uint8Array(peer.buffer), length);
    const [pid = 0, user] = peer;
    if (result === 0 && user === process.geteuid?.()) return new MessageSocket(fd, pid);

    libc.close(fd);
    return undefined;
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** Returns false if the message was not sent, for example because the other side's queue is full. */
  trySend(message: object, fds: readonly number[] = []): boolean {
    return this.#isOpen && sendDescriptors(this.#fd, Buffer.from(JSON.stringify(message)), fds) > 0;
  }

  /** Waits for room in the other side's queue. Resolves to false after any other failure. */
  async send(message: object, fds: readonly number[] = []): Promise<boolean> {
    while (!this.trySend(message, fds)) {
      if (!this.#isOpen || libc.errno() !== libc.EAGAIN) return false;
      await sleep(1);
    }
    return true;
  }

  close(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.#unwatch();
    libc.close(this.#fd);
    this.#closing.emit();
  }

  #read(): void {
    const next = receiveDescriptors(this.#fd, MESSAGE_MAX_BYTES, DESCRIPTORS_MAX);
    if (next === undefined) return;
    if (next.message.length === 0) this.close();
    else this.received.emit({ message: parse(next.message), fds: next.fds });
  }
}

/** The kernel refuses the empty address that stands for a path that is too long. */
function addressOf(path: string): Uint8Array {
  return socketAddress(absolutePath(path)) ?? new Uint8Array();
}

function parse(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(Buffer.from(bytes).toString());
  } catch {
    return undefined;
  }
}
