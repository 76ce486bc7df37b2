/**
 * The lookups of one container: the addresses that it has received for each DNS name.
 *
 * A program may use an address long after its TTL, so a lookup lasts an hour longer, and for as long as a
 * connection uses the address. Removing it would end that connection.
 */
import { isWildcard, matchesName, scopeOf } from './dns-rules.ts';

/** The most lookups of one container. A lookup counts once for each set that has it. */
export const LOOKUPS_MAX = 4_096;
export const GRACE_MS = 3_600_000;
const TTL_MAX_SECONDS = 86_400;

export interface Lookup {
  /** In lower case. */
  readonly name: string;
  readonly ip: string;
  /** Only a public address counts for a wildcard. */
  readonly isPublic: boolean;
  readonly ttlSeconds: number;
}

interface Entry extends Lookup {
  untilMs: number;
  /** The patterns whose sets have the address. */
  patterns: readonly string[];
}

/** Returns undefined for an address that no rule can allow. */
export function lookupOf(name: string, ip: string, ttlSeconds: number): Lookup | undefined {
  const scope = scopeOf(ip);
  return scope === 'never' ? undefined : { name, ip, isPublic: scope === 'public', ttlSeconds };
}

export function countsFor(pattern: string, { name, isPublic }: Lookup): boolean {
  return matchesName(pattern, name) && (isPublic || !isWildcard(pattern));
}

export class LookupTable {
  /** By name and address. The lookup that was repeated last is the last. */
  readonly #entries = new Map<string, Entry>();
  /** The names of each address, in the same order. */
  readonly #names = new Map<string, Set<string>>();
  #patterns: readonly string[] = [];
  #size = 0;

  /** The room that the lookups take, of LOOKUPS_MAX. */
  get size(): number {
    return this.#size;
  }

  /** The oldest lookup comes first. */
  values(): Iterable<Lookup> {
    return this.#entries.values();
  }

  /** The name that was looked up last comes first. */
  namesOf(ip: string): string[] {
    return [...(this.#names.get(ip) ?? [])].toReversed();
  }

  has({ name, ip }: Lookup): boolean {
    return this.#entries.has(`${name} ${ip}`);
  }

  /** The number of the container's sets that would have the lookup. */
  setCount(lookup: Lookup): number {
    return this.#patternsOf(lookup).length;
  }

  /** The room that these new lookups would take. */
  slotsNeededBy(lookups: readonly Lookup[]): number {
    return lookups.reduce((sum, lookup) => sum + weightOf({ patterns: this.#patternsOf(lookup) }), 0);
  }

  /** Sets the patterns of the container's rules, once for each network that has them. */
  setPatterns(patterns: readonly string[]): void {
    if (patterns.join() === this.#patterns.join()) return;
    this.#patterns = patterns;
    this.#size = 0;
    for (const entry of this.#entries.values()) {
      entry.patterns = this.#patternsOf(entry);
      this.#size += weightOf(entry);
    }
  }

  /** Adds or renews a lookup, without checking the limit. */
  put(lookup: Lookup, nowMs: number): void {
    const { name, ip, ttlSeconds } = lookup;
    const untilMs = nowMs + Math.min(ttlSeconds, TTL_MAX_SECONDS) * 1000 + GRACE_MS;
    const before = this.#entries.get(`${name} ${ip}`);
    const entry = before ?? { ...lookup, untilMs, patterns: this.#patternsOf(lookup) };
    if (before !== undefined) this.#delete(before);
    entry.untilMs = Math.max(entry.untilMs, untilMs);
    this.#entries.set(`${name} ${ip}`, entry);
    this.#names.getOrInsertComputed(ip, () => new Set<string>()).add(name);
    this.#size += weightOf(entry);
  }

  hasExpired(nowMs: number): boolean {
    for (const { untilMs } of this.#entries.values()) if (untilMs <= nowMs) return true;
    return false;
  }

  /** Removes and returns the expired lookups. Those that a connection needs get another hour instead. */
  expire(nowMs: number, inUse: ReadonlySet<string>): Lookup[] {
    for (const entry of this.#needed(inUse)) entry.untilMs = Math.max(entry.untilMs, nowMs + GRACE_MS);
    const expired = [...this.#entries.values()].filter(({ untilMs }) => untilMs <= nowMs);
    for (const entry of expired) this.#delete(entry);
    return expired;
  }

  /**
   * Removes and returns lookups until `size` is reached, or no other may go. Those that no rule names go
   * first. The others go only if `mayRemoveNamed` is set, and never while a connection needs them.
   *
   * The rule with the most lookups loses its oldest, so a busy wildcard displaces no address of another rule.
   */
  trim(size: number, inUse: ReadonlySet<string>, mayRemoveNamed: boolean): Lookup[] {
    const needed = this.#needed(inUse);
    const counts = new Map<string, number>();
    const ranked = [...this.#entries.values()].toReversed().flatMap((entry) => {
      const rules = entry.patterns.join();
      const newer = counts.get(rules) ?? 0;
      counts.set(rules, newer + 1);
      // A later rule may name the lookup of a running connection.
      if (rules === '') return { entry, rank: needed.has(entry) ? 0 : this.#entries.size + newer };
      return mayRemoveNamed && !needed.has(entry) ? { entry, rank: newer } : [];
    });
    const removed: Lookup[] = [];
    for (const { entry } of ranked.sort((a, b) => b.rank - a.rank)) {
      if (this.#size <= size) break;
      this.#delete(entry);
      removed.push(entry);
    }
    return removed;
  }

  /** Thousands of names may share an address. Its connections need only the latest for each set. */
  #needed(inUse: ReadonlySet<string>): Set<Entry> {
    const latest = new Map<string, Entry>();
    for (const entry of this.#entries.values())
      if (inUse.has(entry.ip)) latest.set(`${entry.ip} ${entry.patterns.join()}`, entry);
    return new Set(latest.values());
  }

  #patternsOf(lookup: Lookup): string[] {
    return this.#patterns.filter((pattern) => countsFor(pattern, lookup));
  }

  #delete(entry: Entry): void {
    const names = this.#names.get(entry.ip)!;
    names.delete(entry.name);
    if (names.size === 0) this.#names.delete(entry.ip);
    this.#entries.delete(`${entry.name} ${entry.ip}`);
    this.#size -= weightOf(entry);
  }
}

function weightOf({ patterns }: Pick<Entry, 'patterns'>): number {
  return Math.max(patterns.length, 1);
}
