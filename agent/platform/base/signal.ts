/**
 * The one way in which a feature learns of changes. The owner of some state exposes a `Watchable` for each
 * kind of change. A feature calls `watch` to act at once, or `watchBatched` to act once for many changes, and
 * unwatches when it closes.
 */
import { everySeconds } from './beat.ts';
import type { Log } from './log.ts';

export type Unwatch = () => void;

export interface Watchable<T = void> {
  watch(listener: (change: T) => void): Unwatch;
}

export class Signal<T = void> implements Watchable<T> {
  readonly #watchers = new Set<{ readonly listener: (change: T) => void }>();

  get isWatched(): boolean {
    return this.#watchers.size > 0;
  }

  watch(listener: (change: T) => void): Unwatch {
    const watcher = { listener };
    this.#watchers.add(watcher);
    return () => void this.#watchers.delete(watcher);
  }

  /** Calls the listeners synchronously, in the order in which they started to watch. */
  emit(change: T): void {
    for (const { listener } of this.#watchers) listener(change);
  }
}

/**
 * Makes a source of something that cannot call listeners, such as a file or the change counter of a protocol
 * object. It signals when `read` returns another value than in the previous interval.
 */
export function polled(read: () => unknown, seconds = 1): Watchable {
  return {
    watch(listener) {
      let last = read();
      return everySeconds(seconds, () => {
        const before = last;
        last = read();
        if (last !== before) listener();
      });
    },
  };
}

export function unwatchAll(...all: readonly Unwatch[]): Unwatch {
  return () => {
    for (const unwatch of all) unwatch();
  };
}

export interface BatchOptions {
  /** The interval in which changes are collected. The default is one second. */
  readonly seconds?: number;
  /** The work also runs after this time without a change, to repair what a lost signal would leave wrong. */
  readonly auditSeconds?: number;
  /** While this returns true, the work runs in every interval, for example to retry a failed step. */
  readonly isPending?: () => boolean;
  /**
   * For work whose inputs all have a signal, and that returns true if it has changed something. A change in
   * an audit then shows a lost signal, and is logged.
   */
  readonly audit?: { readonly subject: string; readonly log: Log };
}

const AUDIT_SECONDS = 600;
/** Tests shorten the interval of the audits that log their repairs, and fail on such a line. */
const loggedAuditSeconds = (): number => Number(process.env['OVD_AUDIT_SECONDS']) || AUDIT_SECONDS;

/**
 * Runs `work` at the end of the first interval, and of each later one in which a source has signalled a
 * change.
 */
export function watchBatched(
  sources: readonly Watchable<unknown>[],
  work: () => unknown,
  {
    seconds = 1,
    audit,
    auditSeconds = audit ? loggedAuditSeconds() : AUDIT_SECONDS,
    isPending,
  }: BatchOptions = {},
): Unwatch {
  let quietSeconds = 0;
  let isSignalled = true;
  let hasRepaired = false;
  return unwatchAll(
    ...sources.map((source) => source.watch(() => void (isSignalled = true))),
    everySeconds(seconds, () => {
      // A source may signal a moment after its change, so the audit's repair counts one interval later.
      if (hasRepaired && !isSignalled)
        audit?.log.warn({}, `an audit had to correct ${audit.subject}; please report this`);
      const isAudit = !isSignalled && isPending?.() !== true;
      hasRepaired = isSignalled = false;
      quietSeconds += seconds;
      if (isAudit && quietSeconds < auditSeconds) return;
      quietSeconds = 0;
      hasRepaired = work() === true && isAudit;
    }),
  );
}

/**
 * A signal whose source waits for the listeners, for changes that must be applied before the source
 * continues.
 */
export class AwaitedSignal<T> implements Watchable<T> {
  readonly #signal = new Signal<{ readonly change: T; readonly results: Promise<void>[] }>();

  watch(listener: (change: T) => void | Promise<void>): Unwatch {
    return this.#signal.watch(({ change, results }) => void results.push((async () => listener(change))()));
  }

  /**
   * Calls all listeners synchronously, waits for all of them, and then rejects with the first error, if any.
   */
  async emit(change: T): Promise<void> {
    const results: Promise<void>[] = [];
    this.#signal.emit({ change, results });
    for (const result of await Promise.allSettled(results))
      if (result.status === 'rejected') throw result.reason;
  }
}
