import { EAGAIN, EINTR, EINVAL, EIO } from '../io/libc.ts';
import { constant } from './core.ts';
import type { Core } from './core.ts';
import type { CoreExports } from './core-exports.ts';

/**
 * Sends datagrams singly to peers for which the kernel does not segment them (udp(7), UDP_SEGMENT). It returns EIO with
 * IPsec, and before Linux 6.10 also if the device computes no checksums; EINVAL if UDP_SEGMENT is unknown.
 *
 * Single datagrams still work there (core-wasm/rings/split-run.ts). A peer for which that was necessary is remembered for
 * half a minute. Hot path for such peers.
 */
export interface SingleSendsParts {
  readonly core: Core;
  /** Address of the core's memory. */
  readonly base: number;
  /** sendmmsg: returns how many were sent, or less than one. */
  readonly send: (fd: number, at: number, count: number) => number;
  readonly errno: () => number;
  /** Waits briefly, once per push. */
  readonly waitWritable: (fd: number) => boolean;
  /** Called when such a peer was found. */
  readonly onRefused: (errno: number) => void;
}

const RETRY_MS = 30_000;
const MMSGHDR_SIZE = 64;
const RUN_MAX = 64;

export class SingleSends {
  readonly #core: CoreExports;
  readonly #parts: SingleSendsParts;
  readonly #table: number;
  readonly #sendFailed: number;
  readonly #sendBusy: number;
  /** By peer: end of the time in which datagrams are sent singly, ms. */
  readonly #until: Float64Array;
  /** The latest of them. */
  #anyUntil = -Infinity;
  /** By position in the current run: drop reason, or 0 if sent. */
  readonly #reasons = new Uint32Array(RUN_MAX);

  constructor(parts: SingleSendsParts) {
    const { core, base } = parts;
    this.#parts = parts;
    this.#core = core.exports;
    this.#table = base + constant(core.constants, 'SINGLE_TABLE');
    this.#sendFailed = constant(core.constants, 'REASON_SEND_FAILED');
    this.#sendBusy = constant(core.constants, 'REASON_SEND_BUSY');
    this.#until = new Float64Array(constant(core.constants, 'PEER_MAX')).fill(-Infinity);
  }

  /** Whether there are such peers. */
  isNeeded(nowMs: number): boolean {
    return nowMs < this.#anyUntil;
  }

  /** Sends message `index` of table `socket` if it is a run for such a peer. Returns false if it must still be sent. */
  sendKnown(nowMs: number, fd: number, socket: number, index: number): boolean {
    const peer = this.#core.runPeer(socket, index);
    if (peer < 0 || nowMs >= (this.#until[peer] as number)) return false;
    if (this.#sendRun(fd, socket, index) === 0)
      this.#core.txFailed(socket, index, this.#reasons[0] as number);
    return true;
  }

  /** Handles a send error of message `index`. Returns false if segmentation was not the cause. */
  sendRefused(nowMs: number, fd: number, socket: number, index: number, errno: number): boolean {
    if (errno !== EIO && errno !== EINVAL) return false;
    const peer = this.#core.runPeer(socket, index);
    if (peer < 0 || this.#sendRun(fd, socket, index) === 0) return false;
    // If only a shorter last datagram was sent, the others are too long for the path.
    if (this.#reasons[0] !== 0) return true;
    this.#until[peer] = nowMs + RETRY_MS;
    this.#anyUntil = nowMs + RETRY_MS;
    this.#parts.onRefused(errno);
    return true;
  }

  /** Returns how many datagrams were sent. If any were, the failed ones have been counted. */
  #sendRun(fd: number, socket: number, index: number): number {
    const { send, errno, waitWritable } = this.#parts;
    const count = this.#core.splitRun(socket, index);
    let sent = 0;
    let done = 0;
    while (done < count) {
      const now = send(fd, this.#table + done * MMSGHDR_SIZE, count - done);
      if (now > 0) {
        this.#reasons.fill(0, done, done + now);
        sent += now;
        done += now;
        continue;
      }
      const number = errno();
      if (number === EINTR || (number === EAGAIN && waitWritable(fd))) continue;
      this.#reasons[done] = number === EAGAIN ? this.#sendBusy : this.#sendFailed;
      done++;
    }
    if (sent === 0 || sent === count) return sent;
    for (let place = 0; place < count; place++) {
      const reason = this.#reasons[place] as number;
      if (reason !== 0) this.#core.singleFailed(socket, index, place, reason);
    }
    return sent;
  }
}
