/**
 * Writes the files of a state directory. A daemon does so in the background, because its main thread also
 * serves DNS and gossip, and a disk can stall for a minute.
 *
 * - Only the newest change of each file waits, so a stall needs little memory.
 * - One change runs at a time, so a stall occupies one thread of Node's pool.
 * - `now` first completes the durable changes that wait, because the caller's change may depend on them.
 */
import { rmSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { CoalescedTask, SerialQueue } from '../base/serial-queue.ts';
import { syncDirectory, temporaryOf } from './disk.ts';
import { applyInBackground, applyNow } from './file-change.ts';
import type { FileChange } from './file-change.ts';

/** Gets the result of each attempt. It is no longer called once a newer change has taken the place. */
export type OnWritten = (error?: Error) => void;

export interface StateWriter {
  /** Waits for the disk. Throws the system's error. */
  now(change: FileChange): void;
  /**
   * The caller repeats a durable change that has failed, and a daemon's writer repeats the others. A removal
   * cannot be cancelled, so use it only for a path that is never written again.
   */
  later(change: FileChange, onWritten: OnWritten): void;
  /** The change of this file that is not complete yet. */
  pending(path: string): FileChange | undefined;
  /** Resolves when all changes so far have succeeded or failed. */
  drained(): Promise<void>;
}

interface Job {
  readonly change: FileChange;
  readonly onWritten: OnWritten;
}

const RETRY_MS = 2_000;

/** A command that runs without a daemon has nothing else to do, so it always waits. */
const DIRECT: StateWriter = {
  now: applyNow,
  later(change, onWritten) {
    try {
      applyNow(change);
    } catch (error) {
      return onWritten(error as Error);
    }
    onWritten();
  },
  pending: () => undefined,
  drained: () => Promise.resolve(),
};

/** All users of a directory must share one writer, or their changes could overtake each other. */
const WRITERS = new Map<string, StateWriter>();

export function writerOf(stateDir: string): StateWriter {
  return WRITERS.get(resolve(stateDir)) ?? DIRECT;
}

export class BackgroundWriter implements StateWriter {
  readonly #stateDir: string;
  /** The newest incomplete change of each path. It waits, runs or has failed. */
  readonly #jobs = new Map<string, Job>();
  readonly #queue = new SerialQueue();
  readonly #queuedPaths = new Set<string>();
  readonly #retry = new CoalescedTask(() => this.#enqueueAll(), { delayMs: RETRY_MS });
  #running: { readonly path: string; readonly interruption: AbortController } | undefined;

  /** Takes over all writes to the directory until `close`. */
  constructor(stateDir: string) {
    this.#stateDir = resolve(stateDir);
    WRITERS.set(this.#stateDir, this);
  }

  now(change: FileChange): void {
    for (const { change: earlier, onWritten } of this.#jobs.values()) {
      if (earlier.path === change.path || !isDurable(earlier)) continue;
      try {
        this.#overtake(earlier);
        queueMicrotask(onWritten);
      } catch {
        // Its attempt in the background reports the error.
      }
    }

    this.#overtake(change);
  }

  later(change: FileChange, onWritten: OnWritten): void {
    this.#jobs.set(change.path, { change, onWritten });
    this.#enqueue(change.path);
  }

  pending(path: string): FileChange | undefined {
    return this.#jobs.get(path)?.change;
  }

  drained(): Promise<void> {
    return this.#queue.drained();
  }

  /** Completes all changes. Those that have failed get one more attempt. */
  async close(): Promise<void> {
    await this.#retry.close();
    this.#enqueueAll();
    while (this.#queuedPaths.size > 0 || this.#running !== undefined) await this.drained();
    WRITERS.delete(this.#stateDir);
  }

  /** Applies a change at once, instead of the pending change of its file. If it throws, that one remains. */
  #overtake(change: FileChange): void {
    const { path } = change;
    if (this.#running?.path === path) {
      this.#running.interruption.abort();
      this.#enqueue(path);
      // The thread pool may be about to rename this file. Without it, that rename fails.
      rmSync(temporaryOf(path), { force: true });
      applyNow(change, `${path}.newer`);
    } else {
      applyNow(change);
    }

    // The running change may have created the subdirectory, and not synced it yet.
    const isInSubdirectory = resolve(dirname(path)) !== this.#stateDir;
    if (this.#running !== undefined && isInSubdirectory && isDurable(change)) syncDirectory(this.#stateDir);
    this.#jobs.delete(path);
  }

  #enqueueAll(): void {
    for (const path of this.#jobs.keys()) this.#enqueue(path);
  }

  #enqueue(path: string): void {
    if (this.#queuedPaths.has(path)) return;
    this.#queuedPaths.add(path);
    void this.#queue.run(() => this.#run(path));
  }

  async #run(path: string): Promise<void> {
    this.#queuedPaths.delete(path);
    const job = this.#jobs.get(path);
    if (job === undefined) return;

    const interruption = new AbortController();
    let failure: Error | undefined;
    this.#running = { path, interruption };
    try {
      await applyInBackground(job.change, interruption.signal);
    } catch (error) {
      failure = error as Error;
    }
    this.#running = undefined;
    if (interruption.signal.aborted || this.#jobs.get(path) !== job) return;

    if (failure === undefined || isDurable(job.change)) this.#jobs.delete(path);
    else this.#retry.schedule();
    // The queue would swallow an exception of the callback.
    queueMicrotask(() => job.onWritten(failure));
  }
}

function isDurable(change: FileChange): boolean {
  return change.type === 'replace' && change.isDurable;
}
