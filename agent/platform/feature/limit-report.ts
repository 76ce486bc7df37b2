/** Logs each exceeded limit of the features once, and keeps the findings for the doctor. */
import { limited } from '../base/finding.ts';
import type { Finding } from '../base/finding.ts';
import type { LimitCounter } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import { aged } from '../base/notices.ts';
import type { Feature } from './feature.ts';

interface Rise {
  readonly count: number;
  readonly atMs: number;
  readonly finding: Finding;
}

export class LimitReport {
  readonly #log: Pick<Log, 'info' | 'warn'>;
  readonly #rises = new Map<LimitCounter, Rise>();
  /** The texts of the findings that were logged and still hold. */
  #logged: ReadonlySet<string> = new Set();

  constructor(log: Pick<Log, 'info' | 'warn'>) {
    this.#log = log;
  }

  /** Logs what is new, and returns all findings. */
  update(now: number, features: readonly Feature[]): Finding[] {
    const lasting = features.flatMap((feature) => limited(feature.limits?.() ?? []));
    const counters = features.flatMap(({ limitCounters = [] }) => limitCounters);
    const counted = counters.flatMap((counter) => this.#read(now, counter));
    // A counter that has stopped increasing leaves a note for the doctor, which is not logged.
    const current = [...lasting, ...counted.filter(({ severity }) => severity !== 'info')];
    for (const { severity, what, cure } of current)
      if (!this.#logged.has(what)) this.#log[severity === 'info' ? 'info' : 'warn']({}, `${what}. ${cure}`);
    this.#logged = new Set(current.map(({ what }) => what));
    return [...lasting, ...counted];
  }

  #read(now: number, counter: LimitCounter): Finding[] {
    const count = counter.count();
    if (count > (this.#rises.get(counter)?.count ?? 0))
      this.#rises.set(counter, { count, atMs: now, finding: counter.finding() });
    const rise = this.#rises.get(counter);
    return rise === undefined ? [] : aged(rise.finding, now - rise.atMs);
  }
}
