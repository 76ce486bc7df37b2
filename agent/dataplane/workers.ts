/** Manages the worker threads: starts one in each slot, terminates workers that hang, and restarts workers that have died. */
import { monotonicMs } from '../base/clock.ts';
import type { Command } from './command.ts';
import type { Core } from './core.ts';
import type { Log } from './log.ts';
import { Pulse } from './liveness.ts';
import { RestartPause } from './restart-pause.ts';
import type { WorkerThread } from './worker-thread.ts';

export interface WorkersOptions {
  readonly count: number;
  readonly start: (place: number) => Promise<WorkerThread>;
  /** Returns the commands that bring a new worker's tables up to date. */
  readonly rows: () => readonly Command[];
  readonly onReplaced: () => void;
  /** Called if a dead worker could not be restarted. */
  readonly onFailure: (error: Error) => void;
  readonly log: Log;
}

/** A worker without a heartbeat for this long is considered hung. A normal loop iteration takes microseconds. */
const HANG_MS = 5000;

export class Workers {
  readonly #options: WorkersOptions;
  readonly #places: (WorkerThread | undefined)[] = [];
  readonly #pulse = new Pulse();
  readonly #pause = new RestartPause();
  /** Replacements that are still starting. */
  readonly #starting = new Set<Promise<void>>();
  #restarts = 0;
  #restartedMs = -Infinity;
  #ended: Promise<unknown> | undefined;

  constructor(options: WorkersOptions) {
    this.#options = options;
  }

  get restartAgeMs(): number {
    return monotonicMs() - this.#restartedMs;
  }

  /** The number of worker restarts since the daemon started. */
  get restarts(): number {
    return this.#restarts;
  }

  /** Undefined until `stop` is called, and then a promise that resolves when all workers have exited. */
  get ended(): Promise<unknown> | undefined {
    return this.#ended;
  }

  /** Starts all workers. If one fails to start, the others are stopped again. */
  async start(): Promise<void> {
    try {
      for (let place = 0; place < this.#options.count; place++) await this.#start(place);
    } catch (error) {
      await Promise.all(this.live().map((worker) => worker.stop()));
      throw error;
    }
  }

  live(): WorkerThread[] {
    return this.#places.filter((worker) => worker !== undefined);
  }

  cores(): Core[] {
    return this.live().map((worker) => worker.core);
  }

  has(worker: WorkerThread): boolean {
    return this.#places.includes(worker);
  }

  tell(commands: readonly Command[]): void {
    for (const worker of this.live()) worker.commands.push(commands);
  }

  /** Schedules the restart of a dead worker after a backoff delay. Returns the worker's slot. */
  replace(dead: WorkerThread): number {
    const place = this.#places.indexOf(dead);
    this.#places[place] = undefined;
    this.#restarts++;
    this.#restartedMs = monotonicMs();
    const now = monotonicMs();
    this.#pulse.died(place, now);
    setTimeout(() => this.#revive(place), this.#pause.next(now));
    return place;
  }

  endHung(): void {
    const now = monotonicMs();
    for (const worker of this.live()) {
      if (!worker.isHung(now, HANG_MS)) continue;
      this.#options.log.error({}, 'a data plane worker hangs; ending it');
      worker.terminate();
    }
  }

  heartbeatAgeMs(): number {
    const now = monotonicMs();
    const alive = this.live().map((worker) => worker.control.heartbeatAgeMs(now));
    return this.#pulse.ageMs(now, alive);
  }

  /** Stops all workers. A worker that is still starting is stopped as soon as it is ready. */
  async stop(): Promise<void> {
    this.#ended = Promise.all([...this.live().map((worker) => worker.stop()), ...this.#starting]);
    await this.#ended;
  }

  async #start(place: number): Promise<void> {
    const worker = await this.#options.start(place);
    if (this.#ended !== undefined) return worker.stop();
    worker.commands.push(this.#options.rows());
    this.#places[place] = worker;
    this.#pulse.revived(place);
  }

  #revive(place: number): void {
    if (this.#ended !== undefined) return;
    const starting = this.#startAgain(place);
    this.#starting.add(starting);
    void starting.finally(() => this.#starting.delete(starting));
  }

  async #startAgain(place: number): Promise<void> {
    try {
      await this.#start(place);
      this.#options.onReplaced();
    } catch (error) {
      if (this.#ended !== undefined) return;
      this.#options.onFailure(error instanceof Error ? error : new Error(String(error)));
    }
  }
}
