/**
 * The main thread's handle for one packet thread. It starts and stops the thread, and owns its memory, rings
 * and eventfd. After a crash, the supervisor creates a new PacketThread.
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
import type { ThreadMessage, ThreadOptions } from '../shared/thread-options.ts';

const MAIN = new URL('build/agent/datapath/dataplane/packet-thread/main.js', PROGRAM_ROOT);
/** A packet thread that does not stop within this time is terminated. */
const STOP_TIMEOUT_MS = 2000;
const SEED_LIMIT = 2 ** 32;

export interface ThreadListener {
  /** The packet thread's event ring contains new events. */
  onEvents(thread: PacketThread): void;
  onTapGone(thread: PacketThread, port: number): void;
  /** The kernel refuses UDP_SEGMENT for some peer. */
  onGsoRefused(thread: PacketThread, errno: number): void;
  /** The packet thread exited unexpectedly. */
  onDeath(thread: PacketThread, error: Error): void;
}

export interface ThreadSpec extends Omit<
  ThreadOptions,
  'memory' | 'control' | 'eventFd' | 'epollFd' | 'seed' | 'ring'
> {
  /**
   * Use io_uring for TAPs. The packet thread falls back to plain reads and writes if the kernel refuses it.
   */
  readonly withUring: boolean;
  /** If true, the packet thread reads nothing until `activate`. */
  readonly isStandby: boolean;
}

export class PacketThread {
  /** A read-only instance of the core over the packet thread's memory. */
  readonly core: Core;
  readonly control: ControlBlock;
  readonly commands: CommandRing;
  readonly events: EventRing;
  readonly punts: PuntRing;
  readonly #thread: Worker;
  readonly #eventFd: number;
  readonly #epollFd: number;
  readonly #ring: RingShare | undefined;
  readonly #exited: Promise<void>;
  #hasStarted = false;
  #stopping = false;
  #wasHeartbeatOld = false;

  private constructor(spec: ThreadSpec, listener: ThreadListener) {
    const memory = createCoreMemory();
    this.core = loadCore({ memory, attach: true });
    this.control = ControlBlock.create();
    this.control.isStandby = spec.isStandby;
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
    const options: ThreadOptions = {
      ...spec,
      memory,
      control: this.control.buffer,
      eventFd: this.#eventFd,
      epollFd: this.#epollFd,
      ring: this.#ring,
      seed: randomInt(SEED_LIMIT),
    };
    this.#thread = new Worker(MAIN, { name: 'dataplane', workerData: options });
    this.#exited = new Promise((resolve) => this.#thread.once('exit', () => resolve()));
    this.#listen(listener);
  }

  /** True if the packet thread uses io_uring for its TAPs. */
  get hasRing(): boolean {
    return this.#ring !== undefined;
  }

  /** Resolves when the packet thread runs; rejects if it fails before that. */
  static async start(spec: ThreadSpec, listener: ThreadListener): Promise<PacketThread> {
    const thread = new PacketThread(spec, listener);
    try {
      await thread.#ready();
      thread.#hasStarted = true;
      return thread;
    } catch (error) {
      await thread.stop();
      throw error;
    }
  }

  /**
   * Tells the packet thread that its sockets were replaced. The thread must be woken, because a running poll
   * still waits on the old ones.
   */
  rebound(): void {
    this.control.noteRebind();
    this.wake();
  }

  activate(): void {
    this.control.isStandby = false;
    this.wake();
  }

  /** Stops the packet thread and waits for it to exit. The TAP and socket descriptors stay open. */
  async stop(): Promise<void> {
    this.#stopping = true;
    this.commands.close();
    this.control.requestStop();
    this.wake();
    const timeout = setTimeout(() => void this.#thread.terminate(), STOP_TIMEOUT_MS);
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
    const wasOld = this.#wasHeartbeatOld;
    this.#wasHeartbeatOld = this.control.heartbeatAgeMs(nowMs) > limitMs;
    return wasOld && this.#wasHeartbeatOld;
  }

  /** Terminates the packet thread; the listener is notified. */
  terminate(): void {
    void this.#thread.terminate();
  }

  wake(): void {
    write(this.#eventFd, WAKE, WAKE.length); // EAGAIN is harmless: a full counter also wakes the thread.
  }

  #ready(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#thread.on('message', (message: ThreadMessage) => {
        if (message.type === 'ready') resolve();
        if (message.type === 'trap') reject(deathError(message));
      });
      this.#thread.once('error', reject);
      this.#thread.once('exit', () =>
        reject(new OverlaydError('OVL_WORKER', 'the packet thread exited during its start')),
      );
    });
  }

  #listen(listener: ThreadListener): void {
    let reason: Error | undefined;
    this.#thread.on('message', (message: ThreadMessage) => {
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
    this.#thread.on('error', (error) => {
      reason = error;
    });
    this.#thread.once('exit', () => {
      if (!this.#hasStarted || this.#stopping) return;
      listener.onDeath(
        this,
        reason ?? new OverlaydError('OVL_WORKER', 'the packet thread exited unexpectedly'),
      );
    });
  }
}

const WAKE = new Uint8Array(BigUint64Array.of(1n).buffer);

function deathError(message: ThreadMessage & { type: 'trap' }): OverlaydError {
  return new OverlaydError('OVL_WORKER_TRAP', `a packet thread trapped: ${message.message}`, {
    details: { stack: message.stack },
  });
}
