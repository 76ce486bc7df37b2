/** Logs the stalls of the main thread, and reports whether this host is cautious (proto/lag.ts). */
import type { Lag } from '../../../proto/lag.ts';
import { TokenBucket } from '../../../proto/token-bucket.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { latenessMetrics } from './metrics.ts';

const CHECK_MS = 1_000;
/** A stall can begin at any time between two checks, so it is up to CHECK_MS longer than the delay. */
const STALL_MS = 1_000;
const STALL_LINES = { burst: 5, perSecond: 1 / 300 };
const FIX = 'check this host for a shortage of CPU or memory, a slow disk, or pauses of its virtual machine';

/** Call it when the daemon has started, because the start itself keeps the thread busy. */
export function watchLateness(lag: Lag, log: Log): Feature {
  const lateness = new LatenessLog(lag, log);
  return {
    metrics: latenessMetrics(lag),
    close: everySeconds(CHECK_MS / 1_000, () => lateness.check(monotonicMs())),
  };
}

export class LatenessLog {
  readonly #lag: Lag;
  readonly #log: Log;
  readonly #lines = new TokenBucket(STALL_LINES.perSecond, STALL_LINES.burst);
  /** The first check is never late, because the rest of the start precedes it. */
  #dueMs = Infinity;
  /** The durations of the stalls since the last line. */
  #stallsMs: number[] = [];
  #wasCautious = false;

  constructor(lag: Lag, log: Log) {
    this.#lag = lag;
    this.#log = log;
  }

  /** Call it once a second. */
  check(now: number): void {
    const delayMs = now - this.#dueMs;
    this.#dueMs = now + CHECK_MS;
    if (delayMs >= STALL_MS) this.#stallsMs.push(delayMs);

    if (this.#stallsMs.length > 0 && this.#lines.take(now, 1)) this.#logLongestStall();
    this.#logCaution(this.#lag.isCautious(now));
  }

  #logLongestStall(): void {
    const durationMs = Math.round(Math.max(...this.#stallsMs));
    const suppressed = this.#stallsMs.length - 1;
    this.#stallsMs = [];

    const seconds = (durationMs / 1_000).toFixed(1);
    this.#log.warn(
      { durationMs, ...(suppressed > 0 && { suppressed }) },
      `overlayd was stalled for at least ${seconds} s, and served no DNS or gossip meanwhile; ${FIX}`,
    );
  }

  #logCaution(isCautious: boolean): void {
    if (isCautious === this.#wasCautious) return;
    this.#wasCautious = isCautious;

    if (isCautious)
      this.#log.warn(
        {},
        `this host keeps running late, so it is cautious and waits longer before it declares a peer dead; ${FIX}`,
      );
    else this.#log.info({}, 'this host is no longer cautious');
  }
}
