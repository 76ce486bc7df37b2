/**
 * Runs asynchronous code in virtual time. A process is one run of a simulated daemon, and owns its timers.
 *
 * Each event belongs to one process, and its promises settle before the next event. So `current` is always
 * the process whose code runs, and the substitutes for clocks, timers and the kernel need no argument.
 */
import type { Rng } from '../../proto/env.ts';
import { SeededRng } from '../../proto/rng.ts';
import { TimerHeap } from '../../proto/swim/timer-heap.ts';
import { SimNetwork } from '../sim/network.ts';
import type { Machine } from './machine.ts';

/** 2027-01-15 */
const START_MS = 1_800_000_000_000;
/** More events than this at one instant mean that a daemon spins. */
const EVENTS_MAX = 200_000;

export let current: Process;

export class Scheduler {
  readonly timers = new TimerHeap();
  readonly rng: SeededRng;
  readonly network: SimNetwork;
  now = 0;
  /** The time of one write in the background (file-system.ts). */
  writeMs = 5;
  readonly #ready: (() => void)[] = [];

  constructor(seed: number) {
    this.rng = new SeededRng(seed);
    this.network = new SimNetwork(this.timers, this.rng.fork('network'), () => this.now);
  }

  post(owner: Process, event: () => void): void {
    this.#ready.push(() => {
      current = owner;
      if (owner.isRunning) event();
    });
  }

  async run(ms: number, isDone = () => false): Promise<void> {
    for (const endMs = this.now + ms; ; this.timers.runDue(this.now)) {
      for (const event of this.#ready) {
        if (this.#ready.length > EVENTS_MAX) throw new Error('a daemon spins');
        event();
        await new Promise((resolve) => queueMicrotask(() => process.nextTick(resolve)));
      }
      this.#ready.length = 0;
      if (this.now >= endMs || isDone()) return;
      this.now = Math.max(this.now, Math.min(endMs, this.timers.nextMs()));
    }
  }
}

export class Process {
  readonly scheduler: Scheduler;
  readonly machine: Machine;
  readonly rng: Rng;
  readonly startMs: number;
  isRunning = true;
  /** The process has ended in the middle of an event. The rest of that event must have no effect. */
  hasCrashed = false;

  constructor(scheduler: Scheduler, machine: Machine, label: string) {
    this.scheduler = scheduler;
    this.machine = machine;
    this.rng = scheduler.rng.fork(label);
    this.startMs = scheduler.now;
  }

  monotonicMs(): number {
    return this.scheduler.now - this.startMs;
  }

  wallMs(): number {
    return Math.floor(START_MS + this.scheduler.now + this.machine.clockErrorMs);
  }

  post(event: () => void): void {
    this.scheduler.post(this, event);
  }

  /** Ends the simulation with an error that no caller awaits. */
  fail(error: unknown): void {
    if (this.hasCrashed) return;

    const { timers, now } = this.scheduler;
    timers.at(now, () => {
      throw error;
    });
  }
}

/** A timer of the current process, with the methods of Node's. */
export class Timeout {
  readonly #owner = current;
  readonly #work: () => void;
  readonly #delayMs: number;
  #timer: { cancel(): void } | undefined;

  constructor(work: () => void, delayMs: number) {
    this.#work = work;
    this.#delayMs = delayMs;
    this.refresh();
  }

  refresh(): this {
    const { timers, now } = this.#owner.scheduler;
    this.close();
    const timer = timers.at(now + this.#delayMs, () =>
      this.#owner.post(() => {
        if (this.#timer === timer) this.#work();
      }),
    );
    this.#timer = timer;
    return this;
  }

  close(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  unref(): this {
    return this;
  }
}
