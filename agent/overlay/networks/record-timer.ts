/**
 * Runs a protocol object with shared records (proto/networks) soon after a change, and at its own deadlines.
 * The records of other hosts are stored in the background, and a further step then announces them.
 */
import type { Timing } from '../../../proto/networks/shared-records.ts';
import { burstMs } from '../../platform/base/burst.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { DeadlineTimer } from '../../platform/base/deadline-timer.ts';
import type { Log } from '../../platform/base/log.ts';
import type { StateFile } from '../../platform/store/state-file.ts';

export interface RecordTimerOptions<Saved> {
  readonly protocol: { step(now: number): void; nextDeadline(): number };
  readonly file: Pick<StateFile<Saved>, 'write' | 'writeLater'>;
  /** Names the records in the log. */
  readonly subject: string;
  readonly afterStep?: () => void;
  readonly log: Pick<Log, 'error'>;
}

/** Changes come in bursts. */
const SOON_MS = 50;
/** The interval of attempts while the state file cannot be written. */
const RETRY_MS = 2_000;

export class RecordTimer<Saved extends object> {
  readonly #options: RecordTimerOptions<Saved>;
  readonly #timer = new DeadlineTimer(() => this.step());
  readonly #retry = new DeadlineTimer(() => this.#writeLater());
  /** The records that the file does not have yet. */
  #unstored: Saved | undefined;
  #isClosed = false;
  #isFailing = false;

  constructor(options: RecordTimerOptions<Saved>) {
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
    this.#timer.stop();
    this.#options.protocol.step(monotonicMs());
    this.afterCommand();
  }

  get isStored(): boolean {
    return this.#unstored === undefined;
  }

  /** Stores the protocol's records. With the timing `now`, it throws OverlaydError. */
  keep(saved: Saved, timing: Timing): void {
    if (timing === 'now') {
      this.#options.file.write(saved);
      this.#unstored = undefined;
      this.#isFailing = false;
    } else {
      this.#unstored = saved;
      this.#writeLater();
    }
  }

  /**
   * Sets the timer again and calls `afterStep`. Call it after each command on the protocol object, because a
   * command also runs `step` and may change the next deadline.
   */
  afterCommand(): void {
    const { protocol, afterStep } = this.#options;
    const delayMs = Math.max(SOON_MS, protocol.nextDeadline() - monotonicMs());
    if (!this.#isClosed) this.#timer.armWithin(delayMs);
    afterStep?.();
  }

  close(): void {
    this.#isClosed = true;
    this.#timer.stop();
    this.#retry.stop();
  }

  #writeLater(): void {
    const { file, subject, log } = this.#options;
    const saved = this.#unstored;
    if (saved === undefined) return;

    file.writeLater(saved, (err) => {
      if (this.#unstored !== saved || this.#isClosed) return;
      if (err !== undefined && !this.#isFailing)
        log.error({ err }, `cannot save the ${subject} that other hosts announced`);
      this.#isFailing = err !== undefined;
      if (this.#isFailing) return this.#retry.armWithin(RETRY_MS);

      this.#unstored = undefined;
      this.#timer.armWithin(0);
    });
  }
}
