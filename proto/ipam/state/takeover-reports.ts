/**
 * Remembers the takeovers that other hosts have listed in their records, also after those records are gone.
 *
 * An uncommitted report is void once its author can never commit it. Otherwise this host would refuse the
 * replica and the transfers of a live allocation until its next restart.
 */
import { isCommitted } from '../allocation.ts';
import type { AllocationRecord } from '../allocation.ts';

/** A report matters only while records of its incarnation are still on their way. */
const REPORTS_MAX = 4_096;

interface Report {
  isCommitted: boolean;
  /** The incarnations that have listed the takeover. */
  readonly authors: Set<number>;
}

export class TakeoverReports {
  /** By the incarnation that was taken over. */
  readonly #reports = new Map<number, Report>();

  learn(record: AllocationRecord): void {
    for (const incarnation of record.allocation.takenOver) {
      const report = this.#reports.get(incarnation) ?? { isCommitted: false, authors: new Set() };
      this.#reports.set(incarnation, report);
      report.isCommitted ||= isCommitted(record);
      if (report.isCommitted) report.authors.clear();
      else if (report.authors.size < REPORTS_MAX) report.authors.add(record.incarnation);
    }

    while (this.#reports.size > REPORTS_MAX) this.#reports.delete(this.#reports.keys().next().value!);
  }

  isCommitted(incarnation: number): boolean {
    return this.#reports.get(incarnation)?.isCommitted === true;
  }

  /** Whether a takeover is committed, or listed by an author for which `isVoid` is false. */
  has(incarnation: number, isVoid: (author: number) => boolean): boolean {
    const report = this.#reports.get(incarnation);
    return report !== undefined && (report.isCommitted || ![...report.authors].every(isVoid));
  }
}
