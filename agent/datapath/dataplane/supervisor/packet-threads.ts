/**
 * Manages the packet threads: starts one in each slot, terminates threads that hang, and restarts
 * threads that have died.
 */
import { setImmediate as turn, setTimeout as sleep } from 'node:timers/promises';
import { backoffMs } from '../../../../proto/backoff.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import type { Command } from '../command.ts';
import type { Core } from '../shared/core.ts';
import { mergeFdbs, readStableFdb } from './core-reader.ts';
import type { FdbRow } from '../dataplane.ts';
import { freezeLease } from '../flow-cache-memory.ts';
import type { Log } from '../shared/log.ts';
import type { PacketThread } from './thread-handle.ts';

export interface PacketThreadsOptions {
  readonly count: number;
  readonly isStandby?: boolean | undefined;
  readonly start: (slot: number) => Promise<PacketThread>;
  /** Returns the commands that bring a new packet thread's tables up to date. */
  readonly rows: (thread: PacketThread) => readonly Command[];
  readonly onReplaced: () => void;
  /** Called if a dead packet thread could not be restarted. */
  readonly onFailure: (error: Error) => void;
  readonly log: Log;
}

/**
 * A packet thread without a heartbeat for this long is considered hung. A normal loop iteration takes
 * microseconds.
 */
const HANG_MS = 5000;
const APPLIED_CHECK_MS = 1;
/** A packet thread usually applies a command within this time, and a DNS response may be waiting for that. */
const APPLIED_SOON_MS = 0.3;
const RESTART_FIRST_MS = 10;
const RESTART_MAX_MS = 1_000;
/** The delay of a restart is reset once no packet thread has died for this long. */
const STABLE_MS = 10_000;

export class PacketThreads {
  readonly #options: PacketThreadsOptions;
  readonly #slots: (PacketThread | undefined)[] = [];
  readonly #liveness = new Liveness();
  /** Replacements that are still starting. */
  readonly #starting = new Set<Promise<void>>();
  #isStandby: boolean;
  #isFrozen = false;
  #rebinds = 0;
  #restarts = 0;
  /** The restarts in a row that came within STABLE_MS of the previous one. */
  #quickRestarts = 0;
  #restartedMs = -Infinity;
  #ended: Promise<unknown> | undefined;

  constructor(options: PacketThreadsOptions) {
    this.#options = options;
    this.#isStandby = options.isStandby ?? false;
  }

  get isStandby(): boolean {
    return this.#isStandby;
  }

  get isFrozen(): boolean {
    return this.#isFrozen;
  }

  activate(): void {
    this.#isStandby = false;
    for (const thread of this.live()) thread.activate();
  }

  /** Lets the threads run on with their present tables. They do not extend the life of the flow cache. */
  freeze(): void {
    this.#isFrozen = true;
    for (const core of this.cores()) freezeLease(core);
  }

  get restartAgeMs(): number {
    return monotonicMs() - this.#restartedMs;
  }

  /** The number of packet thread restarts since the daemon started. */
  get restarts(): number {
    return this.#restarts;
  }

  /**
   * Undefined until `stop` is called, and then a promise that resolves when all packet threads have exited.
   */
  get ended(): Promise<unknown> | undefined {
    return this.#ended;
  }

  /** Starts all packet threads. If one fails to start, the others are stopped again. */
  async start(): Promise<void> {
    try {
      for (let slot = 0; slot < this.#options.count; slot++) await this.#start(slot);
    } catch (error) {
      await Promise.all(this.live().map((thread) => thread.stop()));
      throw error;
    }
  }

  live(): PacketThread[] {
    return this.#slots.filter((thread) => thread !== undefined);
  }

  cores(): Core[] {
    return this.live().map((thread) => thread.core);
  }

  has(thread: PacketThread): boolean {
    return this.#slots.includes(thread);
  }

  /** Tells the packet threads that their sockets were replaced. */
  rebound(): void {
    this.#rebinds++;
    for (const thread of this.live()) thread.rebound();
  }

  broadcast(commands: readonly Command[]): void {
    if (this.#isFrozen) return;
    for (const thread of this.live()) thread.commands.push(commands);
  }

  /**
   * Resolves when the packet thread of every slot has applied the commands so far, or when the threads
   * are stopped. Commands have no effect on traffic before the standby has ended.
   */
  async applied(): Promise<void> {
    // A replacement gets the current tables as its first commands.
    const last = new Map<PacketThread, number>();
    const soonMs = performance.now() + APPLIED_SOON_MS;
    for (; this.#ended === undefined; await (performance.now() < soonMs ? turn() : sleep(APPLIED_CHECK_MS))) {
      const threads = this.live();
      for (const thread of threads) if (!last.has(thread)) last.set(thread, thread.commands.last);
      const done = threads.filter((thread) => thread.commands.hasTaken(last.get(thread)!));
      if (done.length === this.#options.count && !this.#isStandby) return;
    }
  }

  /** Returns undefined while a packet thread is missing, has pending commands, or is changing its table. */
  settledFdb(): FdbRow[] | undefined {
    const idle = this.live().filter(({ commands }) => commands.hasTaken(commands.last));
    if (idle.length < this.#options.count) return undefined;
    const tables = idle.map(({ core }) => readStableFdb(core));
    return tables.every((rows) => rows !== undefined) ? mergeFdbs(tables) : undefined;
  }

  /** Schedules the restart of a dead packet thread after a backoff delay. Returns the thread's slot. */
  replace(dead: PacketThread): number {
    const slot = this.#slots.indexOf(dead);
    this.#slots[slot] = undefined;
    this.#restarts++;
    const now = monotonicMs();
    this.#quickRestarts = now - this.#restartedMs > STABLE_MS ? 0 : this.#quickRestarts + 1;
    this.#restartedMs = now;
    this.#liveness.died(slot, now);
    setTimeout(() => this.#restart(slot), backoffMs(RESTART_FIRST_MS, this.#quickRestarts, RESTART_MAX_MS));
    return slot;
  }

  endHung(): void {
    const now = monotonicMs();
    for (const thread of this.live()) {
      if (!thread.isHung(now, HANG_MS)) continue;
      this.#options.log.error({}, 'a packet thread is hung; terminating it');
      thread.terminate();
    }
  }

  heartbeatAgeMs(): number {
    const now = monotonicMs();
    const alive = this.live().map((thread) => thread.control.heartbeatAgeMs(now));
    return this.#liveness.ageMs(now, alive);
  }

  /** Stops all packet threads. A thread that is still starting is stopped as soon as it is ready. */
  async stop(): Promise<void> {
    this.#ended = Promise.all([...this.live().map((thread) => thread.stop()), ...this.#starting]);
    await this.#ended;
  }

  async #start(slot: number): Promise<void> {
    const rebinds = this.#rebinds;
    const thread = await this.#options.start(slot);
    if (this.#ended !== undefined) return thread.stop();
    if (rebinds !== this.#rebinds) thread.rebound();
    thread.commands.push(this.#options.rows(thread));
    if (thread.control.isStandby && !this.#isStandby) thread.activate();
    this.#slots[slot] = thread;
    this.#liveness.restarted(slot);
  }

  #restart(slot: number): void {
    if (this.#ended !== undefined) return;
    const starting = this.#startAgain(slot);
    this.#starting.add(starting);
    void starting.finally(() => this.#starting.delete(starting));
  }

  async #startAgain(slot: number): Promise<void> {
    try {
      await this.#start(slot);
      this.#options.onReplaced();
    } catch (error) {
      if (this.#ended !== undefined) return;
      this.#options.onFailure(error instanceof Error ? error : new Error(String(error)));
    }
  }
}

/**
 * Measures the time since the packet loop last ran. A dead packet thread counts from its death until it is
 * replaced.
 */
export class Liveness {
  readonly #diedMs = new Map<number, number>();

  died(slot: number, nowMs: number): void {
    this.#diedMs.set(slot, nowMs);
  }

  restarted(slot: number): void {
    this.#diedMs.delete(slot);
  }

  /**
   * The time since the slowest packet thread last ran. `aliveMs` has the heartbeat ages of the live packet
   * threads.
   */
  ageMs(nowMs: number, aliveMs: readonly number[]): number {
    return Math.max(0, ...aliveMs, ...[...this.#diedMs.values()].map((diedMs) => nowMs - diedMs));
  }
}
