/**
 * The main thread's handle for one worker. It starts and stops the thread, and owns its memory, rings and
 * eventfd. After a crash, the supervisor creates a new WorkerThread.
 */
import { randomInt } from 'node:crypto';
import { Worker } from 'node:worker_threads';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { PROGRAM_ROOT } from '../../../platform/base/program-root.ts';
import {
  EFD_CLOEXEC,
  EFD_NONBLOCK,
  EPOLL_CLOEXEC,
  close,
  epollCreate,
  eventfd,
  write,
} from '../../../platform/io/libc.ts';
import { systemError } from '../../../platform/io/system-error.ts';
import { openRing } from '../../../platform/io/tap/uring.ts';
import type { RingShare } from '../../../platform/io/tap/uring.ts';
import { CommandRing } from './commands.ts';
import { ControlBlock } from '../shared/control-block.ts';
import { createCoreMemory, loadCore } from '../shared/core.ts';
import type { Core } from '../shared/core.ts';
import { EventRing } from './events.ts';
import { PuntRing } from './punts.ts';
import type { WorkerMessage, WorkerOptions } from '../shared/thread-options.ts';

/** A worker that does not stop within this time is terminated. */
const STOP_TIMEOUT_MS = 2000;
const SEED_LIMIT = 2 ** 32;

export interface WorkerListener {
  /** The worker's event ring contains new events. */
  onEvents(worker: WorkerThread): void;
  onTapGone(worker: WorkerThread, port: number): void;
  /** The kernel refuses UDP_SEGMENT for some peer. */
  onGsoRefused(worker: WorkerThread, errno: number): void;
  /** The worker exited unexpectedly. */
  onDeath(worker: WorkerThread, error: Error): void;
}

export interface WorkerSpec extends Omit<
  WorkerOptions,
  'memory' | 'control' | 'eventFd' | 'epollFd' | 'seed' | 'ring'
> {
  /** Use io_uring for TAPs. The worker falls back to plain reads and writes if the kernel refuses it. */
  readonly withUring: boolean;
}

export class WorkerThread {
  /** A read-only instance of the core over the worker's memory. */
  readonly core: Core;
  readonly control: ControlBlock;
  readonly commands: CommandRing;
  readonly events: EventRing;
  readonly punts: PuntRing;
  readonly #worker: Worker;
  readonly #eventFd: number;
  readonly #epollFd: number;
  readonly #ring: RingShare | undefined;
  readonly #exited: Promise<void>;
  #hasStarted = false;
  #stopping = false;
  #suspect = false;

  private constructor(spec: WorkerSpec, listener: WorkerListener) {
    const memory = createCoreMemory();
    this.core = loadCore({ memory, attach: true });
    this.control = ControlBlock.create();
    this.#eventFd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (this.#eventFd < 0) throw systemError('OVL_SOCKET', 'cannot create an eventfd');
    this.#epollFd = epollCreate(EPOLL_CLOEXEC);
    if (this.#epollFd < 0) {
      const error = systemError('OVL_SOCKET', 'cannot create an epoll set');
      close(this.#eventFd);
      throw error;
    }
    this.commands = new CommandRing(this.core, () => this.wake());
    this.events = new EventRing(this.core);
    this.punts = new PuntRing(this.core);
    this.#ring = spec.withUring ? openRing() : undefined;
    const workerData: WorkerOptions = {
      ...spec,
      memory,
      control: this.control.buffer,
      eventFd: this.#eventFd,
      epollFd: this.#epollFd,
      ring: this.#ring,
      seed: randomInt(SEED_LIMIT),
    };
    this.#worker = new Worker(new URL('build/agent/datapath/dataplane/packet-thread/main.js', PROGRAM_ROOT), {
      workerData,
      name: 'dataplane',
    });
    this.#exited = new Promise((resolve) => this.#worker.once('exit', () => resolve()));
    this.#listen(listener);
  }

  /** True if the worker uses io_uring for its TAPs. */
  get hasRing(): boolean {
    return this.#ring !== undefined;
  }

  /** Resolves when the worker runs; rejects if it fails before that. */
  static async start(spec: WorkerSpec, listener: WorkerListener): Promise<WorkerThread> {
    const worker = new WorkerThread(spec, listener);
    try {
      await worker.#ready();
      worker.#hasStarted = true;
      return worker;
    } catch (error) {
      await worker.stop();
      throw error;
    }
  }

  /**
   * Tells the worker that its sockets were replaced. It must be woken, because a running poll still waits on
   * the old ones.
   */
  rebound(): void {
    this.control.noteRebind();
    this.wake();
  }

  /** Stops the worker and waits for it to exit. The TAP and socket descriptors stay open. */
  async stop(): Promise<void> {
    this.#stopping = true;
    this.commands.close();
    this.control.requestStop();
    this.wake();
    const timeout = setTimeout(() => void this.#worker.terminate(), STOP_TIMEOUT_MS);
    await this.#exited;
    clearTimeout(timeout);
    close(this.#eventFd);
    close(this.#epollFd);
    if (this.#ring !== undefined) close(this.#ring.fd);
  }

  /**
   * True if the heartbeat was older than the limit in two consecutive calls. One old heartbeat may only mean
   * that the whole process was suspended.
   */
  isHung(nowMs: number, limitMs: number): boolean {
    const wasSuspect = this.#suspect;
    this.#suspect = this.control.heartbeatAgeMs(nowMs) > limitMs;
    return wasSuspect && this.#suspect;
  }

  /** Terminates the worker; the listener is notified. */
  terminate(): void {
    void this.#worker.terminate();
  }

  wake(): void {
    write(this.#eventFd, WAKE, WAKE.length); // EAGAIN is harmless: a full counter also wakes the worker.
  }

  #ready(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#worker.on('message', (message: WorkerMessage) => {
        if (message.type === 'ready') resolve();
        if (message.type === 'trap') reject(deathError(message));
      });
      this.#worker.once('error', reject);
      this.#worker.once('exit', () =>
        reject(new OverlaydError('OVL_WORKER', 'the data plane worker exited during its start')),
      );
    });
  }

  #listen(listener: WorkerListener): void {
    let reason: Error | undefined;
    this.#worker.on('message', (message: WorkerMessage) => {
      if (message.type === 'events') {
        this.control.answerDoorbell();
        listener.onEvents(this);
      } else if (message.type === 'tap-gone') {
        listener.onTapGone(this, message.port);
      } else if (message.type === 'gso-refused') {
        listener.onGsoRefused(this, message.errno);
      } else if (message.type === 'trap') {
        reason = deathError(message);
      }
    });
    this.#worker.on('error', (error) => {
      reason = error;
    });
    this.#worker.once('exit', () => {
      if (!this.#hasStarted || this.#stopping) return;
      listener.onDeath(
        this,
        reason ?? new OverlaydError('OVL_WORKER', 'the data plane worker exited unexpectedly'),
      );
    });
  }
}

const WAKE = new Uint8Array(BigUint64Array.of(1n).buffer);

function deathError(message: WorkerMessage & { type: 'trap' }): OverlaydError {
  return new OverlaydError('OVL_WORKER_TRAP', `a data plane worker trapped: ${message.message}`, {
    details: { stack: message.stack },
  });
}
