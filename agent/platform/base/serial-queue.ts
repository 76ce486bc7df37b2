/**
 * Runs asynchronous tasks one at a time: in one queue, in one queue per key, or as one task that absorbs
 * repeated requests.
 */
import { TokenBucket } from '../../../proto/token-bucket.ts';
import { monotonicMs } from './clock.ts';
import type { Log } from './log.ts';
import { Signal } from './signal.ts';
import type { Unwatch } from './signal.ts';

type Task<T> = () => T | Promise<T>;

/**
 * Runs tasks in the order of their arrival. A task's error goes to its caller only, and the next task runs
 * regardless.
 */
export class SerialQueue {
  #last: Promise<unknown> = Promise.resolve();

  run<T>(task: Task<T>): Promise<T> {
    const result = this.#last.then(task);
    this.#last = result.catch(() => undefined);
    return result;
  }

  /** Resolves when all tasks that were queued before this call have ended. */
  async drained(): Promise<void> {
    await this.#last;
  }
}

/** A `SerialQueue` for each key. Tasks with different keys run concurrently. */
export class KeyedQueue {
  readonly #queues = new Map<string, { readonly queue: SerialQueue; tasks: number }>();

  async run<T>(key: string, task: Task<T>): Promise<T> {
    const entry = this.#queues.get(key) ?? { queue: new SerialQueue(), tasks: 0 };
    this.#queues.set(key, entry);
    entry.tasks++;
    try {
      return await entry.queue.run(task);
    } finally {
      if (--entry.tasks === 0) this.#queues.delete(key);
    }
  }

  /** Whether a task with this key is running or waiting. */
  has(key: string): boolean {
    return this.#queues.has(key);
  }
}

/**
 * The errors of the runs of a `CoalescedTask` for which no caller waits. Node.js does not report them,
 * because the queue handles each rejection.
 */
export const taskFailures = new Signal<unknown>();

/** Another host's input may make a task fail again and again. */
const FAILURES_LOGGED = { perSecond: 1 / 60, burst: 10 };

export function logTaskFailures(log: Pick<Log, 'warn'>): Unwatch {
  const lines = new TokenBucket(FAILURES_LOGGED.perSecond, FAILURES_LOGGED.burst);
  return taskFailures.watch((err) => {
    if (lines.take(monotonicMs(), 1)) log.warn({ err }, 'a background task has failed; please report this');
  });
}

export interface CoalescedTaskOptions {
  /** The delay of `schedule`. The default, 0, means the next iteration of the event loop. */
  readonly delayMs?: number;
  /** A queue that is shared with other tasks, which then never overlap with this one. */
  readonly queue?: SerialQueue;
}

/**
 * Work that runs soon after a change and never twice at once. All requests that arrive before a run starts
 * share that run. A request that arrives during a run causes one more run. The work must handle its own
 * errors, and `taskFailures` reports those that it misses.
 */
export class CoalescedTask {
  readonly #work: Task<void>;
  readonly #delayMs: number;
  readonly #queue: SerialQueue;
  #cancelTimer: (() => void) | undefined;
  /** The run that is queued but has not started. */
  #waiting: Promise<void> | undefined;
  #isClosed = false;

  constructor(work: Task<void>, { delayMs = 0, queue = new SerialQueue() }: CoalescedTaskOptions = {}) {
    this.#work = work;
    this.#delayMs = delayMs;
    this.#queue = queue;
  }

  /**
   * Requests a run after the delay. Further requests do not postpone it, so constant changes cannot starve
   * the work.
   */
  schedule(delayMs: number = this.#delayMs): void {
    if (this.#isClosed || this.#cancelTimer !== undefined) return;
    const start = (): void => {
      this.#cancelTimer = undefined;
      this.start();
    };
    if (delayMs === 0) {
      const immediate = setImmediate(start);
      this.#cancelTimer = () => clearImmediate(immediate);
    } else {
      const timeout = setTimeout(start, delayMs);
      this.#cancelTimer = () => clearTimeout(timeout);
    }
  }

  /** Requests a run without delay, for a caller that does not wait. */
  start(): void {
    this.run().catch((error: unknown) => taskFailures.emit(error));
  }

  /** Requests a run without delay. Resolves when a run that started after this call has ended. */
  run(): Promise<void> {
    return (this.#waiting ??= this.#queue.run(() => {
      this.#waiting = undefined;
      return this.#isClosed ? undefined : this.#work();
    }));
  }

  /** Cancels all runs that have not started, and resolves when the current one has ended. */
  close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelTimer?.();
    return this.#queue.drained();
  }
}
