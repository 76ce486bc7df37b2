/**
 * Lets the daemon of a new Kubernetes pod take over from the daemon of the old pod, which runs on the same
 * node during a rollout with `maxSurge`.
 *
 * A lock decides which process may run the daemon. A process that starts asks the holder to stop, by
 * connecting to its socket, and keeps that connection open. The old process then stands by. It takes the lock
 * again if the connection closes, because its successor has crashed or was deleted. It never asks, so two
 * processes cannot take turns forever.
 */
import { statSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import type { Server, Socket } from 'node:net';
import { once } from 'node:events';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { setting } from '../../platform/base/setting.ts';
import { claimSocket } from '../../platform/io/sockets/unix-socket.ts';
import { lockDirectory } from '../../platform/store/directory-lock.ts';
import { makeDirectory } from '../../platform/store/disk.ts';
import { podDirectory } from '../../platform/store/pod-files.ts';

const POLL_MS = 20;
const READY_POLL_MS = 250;
/** A process that only tests the socket has closed its connection after this time. */
const ASKING_MIN_MS = 250;
/**
 * A daemon that has resumed runs at least this long, although its successor is restarted at once. The fast
 * path needs one probe of each pod before it can carry the next ones through a handover, and the kubelet's
 * default period is 10 s.
 */
const RECOVERY_MS = 15_000;
/**
 * The startup probe succeeds only when a daemon has run for this long. A rollout therefore stops at a daemon
 * that crashes early, and restarts the next Node only when the fast path of this one has taken over.
 */
const SETTLE_MS = 10_000;
/** The startup probe of packaging/kubernetes/overlayd.yaml looks for this file in the container's /tmp. */
const MARKER = 'overlayd-has-taken-over';

interface Turn {
  readonly unlock: () => void;
  readonly server: Server;
  readonly asked: Promise<'handover'>;
}

export class PodTurn {
  readonly #directory: string;
  readonly #recoveryMs: number;
  /** The connections to the processes that this one has asked, by the date of their socket file. */
  readonly #predecessors = new Map<number, Socket>();
  #turn: Turn | undefined;
  #mayAsk = true;
  #hasWaited = false;
  #hasAsked = false;
  #successor: Socket | undefined;
  #readyTimer: NodeJS.Timeout | undefined;

  /** Both pods have the directory of the admin socket. */
  constructor(adminSocket: string, recoveryMs = RECOVERY_MS) {
    this.#recoveryMs = recoveryMs;
    this.#directory = podDirectory(adminSocket);
  }

  /** Resolves when another process wants to run the daemon. Read it after `take`. */
  get asked(): Promise<'handover'> {
    return this.#turn!.asked;
  }

  /** Resolves when the process that has asked is gone. */
  async successorEnded(): Promise<void> {
    const successor = this.#successor;
    if (successor !== undefined) await new Promise((resolve) => successor.once('close', resolve));
  }

  /**
   * Waits until this process may run the daemon. It asks a running daemon to stop only when `isPrepared`
   * holds. Returns false if `stop` resolves first. Throws OverlaydError.
   */
  async take(stop: Promise<void>, log: Log, isPrepared = (): boolean => true): Promise<boolean> {
    let isStopped = false;
    void stop.then(() => (isStopped = true));

    try {
      while (!(await this.#tryLock())) {
        await this.#wait(log, isPrepared);
        if (isStopped) return false;
      }
    } catch (cause) {
      if (cause instanceof OverlaydError) throw cause;
      throw new OverlaydError('OVL_SOCKET_FAILED', `cannot use ${this.#directory}: ${reasonOf(cause)}`, {
        hint: `Run as root, or set ${setting('socket')} to a writable path.`,
        cause,
      });
    }

    return !isStopped;
  }

  /** Takes or keeps the turn, unless another process runs the daemon or stands by. */
  async takeIfAlone(): Promise<boolean> {
    return this.#predecessors.size === 0 && (await this.#tryLock().catch(() => false));
  }

  /**
   * Lets the container's startup probe succeed. A daemon that has replaced another one must be ready first.
   * Otherwise the kubelet ends the container, and the old daemon returns. Any other daemon may wait for its
   * admission without a limit.
   */
  started(isReady: () => boolean, log: Log, settleMs = SETTLE_MS): void {
    const path = join(tmpdir(), MARKER);
    let sinceMs: number | undefined;

    const check = (): void => {
      const isWaiting = this.#hasWaited && !isReady();
      sinceMs = isWaiting ? undefined : (sinceMs ?? monotonicMs());
      if (sinceMs === undefined || monotonicMs() - sinceMs < settleMs) return;

      clearInterval(this.#readyTimer);
      try {
        writeFileSync(path, '', { flag: 'wx' });
      } catch (err) {
        if ((err as NodeJS.ErrnoException).code !== 'EEXIST')
          log.error({ err, path }, "cannot write the file that the pod's startup probe looks for");
      }
    };

    clearInterval(this.#readyTimer);
    this.#readyTimer = setInterval(check, READY_POLL_MS);
    check();
  }

  /** Call it when the daemon has stopped. */
  release(): void {
    clearInterval(this.#readyTimer);
    this.#turn?.server.close();
    this.#turn?.unlock();
    this.#turn = undefined;
  }

  close(): void {
    this.release();
    for (const socket of this.#predecessors.values()) socket.destroy();
    this.#successor?.destroy();
  }

  async #tryLock(): Promise<boolean> {
    if (this.#turn !== undefined) return true;
    if (this.#successor !== undefined) return false;

    makeDirectory(this.#directory);
    const unlock = lockDirectory(this.#directory);
    if (unlock === undefined) return false;

    this.#turn = await this.#listen(unlock);
    this.#mayAsk = false;
    return true;
  }

  async #wait(log: Log, isPrepared: () => boolean): Promise<void> {
    if (this.#mayAsk && !this.#hasWaited)
      log.info({}, 'the daemon of another pod serves this node until this one has listed the API objects');
    this.#hasWaited = true;

    if (this.#mayAsk && isPrepared()) this.#askHolder(log);
    await sleep(this.#successor === undefined ? POLL_MS : READY_POLL_MS);
  }

  /**
   * The holder may not listen yet. A third process may also get the lock, even from a holder that this one
   * has asked. Each holder creates the socket file again, so its date tells them apart.
   */
  #askHolder(log: Log): void {
    const holder = statSync(this.#socket, { throwIfNoEntry: false })?.mtimeMs;
    if (holder === undefined || this.#predecessors.has(holder)) return;

    if (!this.#hasAsked) log.info({}, 'taking over from the daemon of another pod on this node');
    this.#hasAsked = true;

    const socket = held(connect(this.#socket), () => this.#predecessors.delete(holder));
    this.#predecessors.set(holder, socket);
    // Until 0.10.0: a daemon of 0.8.0 keeps forwarding only for a process that writes a byte.
    socket.write('1');
  }

  async #listen(unlock: () => void): Promise<Turn> {
    const server = createServer();
    const earliestMs = monotonicMs() + (this.#mayAsk ? 0 : this.#recoveryMs);
    const asked = new Promise<'handover'>((resolve) => {
      server.on('connection', (socket) => {
        if (this.#successor !== undefined) {
          socket.destroy();
          return;
        }

        const timer = setTimeout(resolve, Math.max(ASKING_MIN_MS, earliestMs - monotonicMs()), 'handover');
        this.#successor = held(socket, () => {
          clearTimeout(timer);
          this.#successor = undefined;
        });
      });
    });

    try {
      await claimSocket(this.#socket);
      await once(server.listen(this.#socket), 'listening');
    } catch (error) {
      unlock();
      throw error;
    }

    return { unlock, server, asked };
  }

  get #socket(): string {
    return join(this.#directory, 'sock');
  }
}

/** Keeps a connection open until the other side ends it. */
function held(socket: Socket, onClose: () => void): Socket {
  return socket
    .on('error', () => undefined)
    .on('close', onClose)
    .resume();
}
