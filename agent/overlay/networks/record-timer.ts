/**
 * Runs a protocol object with shared records (proto/networks) soon after a change, and at its own deadlines.
 */
import { burstMs } from '../../platform/base/burst.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { DeadlineTimer } from '../../platform/base/deadline-timer.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';

export interface RecordTimerOptions {
  readonly protocol: { step(now: number): void; nextDeadline(): number };
  /** Names the records in the log. */
  readonly subject: string;
  readonly afterStep?: () => void;
  readonly log: Pick<Log, 'error'>;
}

/** Changes come in bursts. */
const SOON_MS = 50;
/** The interval of attempts while the state file cannot be written. */
const RETRY_MS = 2_000;

export class RecordTimer {
  readonly #options: RecordTimerOptions;
  readonly #timer = new DeadlineTimer(() => this.step());
  #isClosed = false;
  #isFailing = false;

  constructor(options: RecordTimerOptions) {
    this.#options = options;
  }

  stepSoon(): void {
    this.stepLater(0);
  }

  /** For a change that concerns only its host. A step reads all hosts, so a large cluster collects more. */
  stepLater(hosts: number): void {
    if (!this.#isClosed) this.#timer.armWithin(Math.max(SOON_MS, burstMs(hosts)));
  }

  step(): void {
    const { protocol, subject, log } = this.#options;
    this.#timer.stop();
    try {
      protocol.step(monotonicMs());
      this.#isFailing = false;
    } catch (err) {
      if (!(err instanceof OverlaydError)) throw err;
      if (!this.#isFailing) log.error({ err }, `cannot save the ${subject} that other hosts announced`);
      this.#isFailing = true;
    }
    this.afterCommand();
  }

  /**
   * Sets the timer again and calls `afterStep`. Call it after each command on the protocol object, because a
   * command also runs `step` and may change the next deadline.
   */
  afterCommand(): void {
    const { protocol, afterStep } = this.#options;
    const delayMs = this.#isFailing ? RETRY_MS : Math.max(SOON_MS, protocol.nextDeadline() - monotonicMs());
    if (!this.#isClosed) this.#timer.armWithin(delayMs);
    afterStep?.();
  }

  close(): void {
    this.#isClosed = true;
    this.#timer.stop();
  }
}
