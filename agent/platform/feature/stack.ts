/**
 * The daemon's features: opened in order, served and reloaded together, closed in reverse order, also after a
 * failed start.
 */
import type { Route } from '../api/route.ts';
import { everySeconds } from '../base/beat.ts';
import { monotonicMs } from '../base/clock.ts';
import { FindingLog, findingOf, limited, sorted } from '../base/findings/finding.ts';
import type { Finding } from '../base/findings/finding.ts';
import type { LimitCounter } from '../base/findings/limits.ts';
import type { Log } from '../base/log.ts';
import type { RunConfig } from '../config/run-config.ts';
import type { Metric } from '../metrics/metric.ts';
import { aged } from '../base/findings/notices.ts';
import type { CloseOptions, Feature, ReloadStep } from './feature.ts';

const LIMIT_CHECK_SECONDS = 2;

export class FeatureStack {
  readonly #features: Feature[] = [];
  readonly #limits: LimitReport;
  readonly #stopLimitChecks = everySeconds(LIMIT_CHECK_SECONDS, () =>
    this.#limits.update(monotonicMs(), this.#features),
  );

  constructor(log: Log) {
    this.#limits = new LimitReport(log);
  }

  /** Returns the feature. */
  add<T extends Feature>(feature: T): T {
    this.#features.push(feature);
    return feature;
  }

  get routes(): readonly Route[] {
    return this.#features.flatMap(({ routes = [] }) => routes);
  }

  get metrics(): readonly Metric[] {
    return this.#features.flatMap(({ metrics = [] }) => metrics);
  }

  /** If a check fails, its error becomes a finding and the others still run. */
  async findings(): Promise<Finding[]> {
    const examine = async (feature: Feature): Promise<readonly Finding[]> => {
      try {
        return (await feature.findings?.()) ?? [];
      } catch (error) {
        return [findingOf('daemon', error)];
      }
    };

    const limits: Feature = { findings: () => this.#limits.update(monotonicMs(), this.#features) };
    const found = await Promise.all([...this.#features, limits].map(examine));
    return sorted(found.flat());
  }

  /**
   * Reloads all features or none. `onTaken` is called once success is certain, before anything changes.
   * Throws OverlaydError.
   */
  async reload(next: RunConfig, onTaken: () => void): Promise<void> {
    const steps: ReloadStep[] = [];
    try {
      for (const feature of this.#features) {
        const step = await feature.prepareReload?.(next);
        if (step !== undefined) steps.push(step);
      }
    } catch (error) {
      for (const step of steps.toReversed()) await step.cancel?.();
      throw error;
    }

    onTaken();
    const commits = steps.map((step) => step.commit());
    for (const commit of commits) await commit;
  }

  /** Closes all features even if some fail, then throws the first error. */
  async close(options?: CloseOptions): Promise<void> {
    this.#stopLimitChecks();

    const errors: unknown[] = [];
    const closed: Feature[] = [];
    const attempt = async (step: () => void | Promise<void>): Promise<void> => {
      try {
        await step();
      } catch (error) {
        errors.push(error);
      }
    };

    while (this.#features.length > 0) {
      const feature = this.#features.pop()!;
      closed.push(feature);
      await attempt(() => feature.close?.(options));
    }
    for (const feature of closed) await attempt(() => feature.closeLast?.(options));

    if (errors.length > 0) throw errors[0];
  }
}

// Logs each exceeded limit of the features once, and keeps the findings for the doctor.

interface Rise {
  readonly count: number;
  readonly atMs: number;
  readonly finding: Finding;
}

export class LimitReport {
  readonly #log: FindingLog;
  readonly #rises = new Map<LimitCounter, Rise>();

  constructor(log: Log) {
    this.#log = new FindingLog(log);
  }

  /** Logs what is new, and returns all findings. */
  update(now: number, features: readonly Feature[]): Finding[] {
    const lasting = features.flatMap((feature) => limited(feature.limits?.() ?? []));
    const counters = features.flatMap(({ limitCounters = [] }) => limitCounters);
    const counted = counters.flatMap((counter) => this.#read(now, counter));

    // A counter that has stopped increasing leaves a note for the doctor, which is not logged.
    const current = [...lasting, ...counted.filter(({ severity }) => severity !== 'info')];
    this.#log.replace(current);

    return [...lasting, ...counted];
  }

  #read(now: number, counter: LimitCounter): Finding[] {
    const count = counter.count();
    const countBefore = this.#rises.get(counter)?.count ?? 0;
    if (count > countBefore) this.#rises.set(counter, { count, atMs: now, finding: counter.finding() });

    const rise = this.#rises.get(counter);
    return rise === undefined ? [] : aged(rise.finding, now - rise.atMs);
  }
}
