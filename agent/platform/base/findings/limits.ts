/**
 * Builds the findings about exceeded limits. The daemon logs these findings, and `overlayd doctor` shows
 * them.
 */
import type { Finding } from './finding.ts';

/** For a limit that shows only in events, such as dropped frames. */
export interface LimitCounter {
  /** The number of events since the start. */
  count(): number;
  /** Describes the latest event. */
  finding(): Finding;
}

export function limitFinding(what: string, fix: string, severity: Finding['severity'] = 'warn'): Finding {
  return { check: 'limits', severity, what, cure: fix };
}

/** A client with fewer slots than this may use the reserve of a pool. */
const FEW_SLOTS = 16;

/**
 * True if a client that has `own` slots of a shared pool may take another one. `all` slots are in use.
 * Beyond `max`, a further quarter is reserved for clients with few slots, so busy ones lock nobody out.
 */
export function hasFreeSlot(own: number, all: number, max: number): boolean {
  return all < max + (own < FEW_SLOTS ? Math.floor(max / 4) : 0);
}

/** Joins names as `a, b, c`, or `a, b, … and 5 more`. */
export function listed(names: readonly string[], shownMax = 10): string {
  const more = names.length - shownMax;
  return names.slice(0, shownMax).join(', ') + (more > 0 ? ` and ${more} more` : '');
}

/** Like `listed`, but without the number of the other names: `a, b, c, …`. */
export function someNames(names: readonly string[], shownMax = 3): string {
  return names.slice(0, shownMax).join(', ') + (names.length > shownMax ? ', …' : '');
}

/** It is created on first use, because that loads locale data. */
let collator: Intl.Collator | undefined;

/** Compares names so that h2 comes before h10. */
export function naturalOrder(a: string, b: string): number {
  collator ??= new Intl.Collator('en', { numeric: true });
  return collator.compare(a, b);
}

/** Like `listed`, in natural order. */
export function listedHosts(hosts: Iterable<string>, shownMax?: number): string {
  return listed([...hosts].sort(naturalOrder), shownMax);
}

/** The doctor warns when this share of a limit is in use. */
export const WARN_SHARE = 0.8;
