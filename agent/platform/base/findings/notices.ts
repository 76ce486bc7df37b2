/**
 * Findings that are based on an event, such as a received message, and not on a state that the doctor can
 * look up.
 *
 * Such a finding ends as soon as its cause is known to be gone. Where only silence shows that, the finding
 * first becomes a note that says when the event was last seen, and then expires.
 */
import { setNewest } from '../../../../proto/maps.ts';
import type { Check } from './checks.ts';
import type { Finding } from './finding.ts';

const KEPT_MS = 10 * 60_000;
/** While their cause lasts, the events repeat at least once a minute. */
const QUIET_MS = 90_000;
/** The limit of notices for each check, so that many events of one kind do not displace those of another. */
const NOTICES_MAX = 64;

export interface NoticeOptions {
  /** Whether the cause is known to be gone. */
  readonly isOver?: () => boolean;
  /** Silence after which the cause has probably ended. */
  readonly quietMs?: number;
}

interface Notice extends NoticeOptions {
  readonly finding: Finding;
  readonly atMs: number;
}

export class Notices {
  /** The notices by check, and then by text. */
  readonly #notices = new Map<Check, Map<string, Notice>>();

  /** Repeating a notice refreshes it. When there are too many, the oldest is dropped. */
  note(now: number, finding: Finding, options: NoticeOptions = {}): void {
    const ofCheck = this.#notices.getOrInsertComputed(finding.check, () => new Map<string, Notice>());
    setNewest(ofCheck, finding.what, { ...options, finding, atMs: now }, NOTICES_MAX);
  }

  recent(now: number): Finding[] {
    return [...this.#notices.values()].flatMap((ofCheck) =>
      [...ofCheck].flatMap(([what, { finding, atMs, isOver, quietMs }]) => {
        const shown = isOver?.() === true ? [] : aged(finding, now - atMs, quietMs);
        if (shown.length === 0) ofCheck.delete(what);
        return shown;
      }),
    );
  }
}

/** The finding about an event that last happened `ageMs` ago: unchanged, reduced to a note, or expired. */
export function aged(finding: Finding, ageMs: number, quietMs: number = QUIET_MS): Finding[] {
  if (ageMs < quietMs) return [finding];
  if (ageMs >= KEPT_MS) return [];
  const what = `last seen ${Math.round(ageMs / 60_000)} min ago: ${finding.what}`;
  return [{ ...finding, severity: 'info', what }];
}
