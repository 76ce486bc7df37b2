/**
 * Replicates the stored rules of all networks. They belong to the cluster and not to a host
 * (networks/shared-records.ts). A change replaces a network's whole set, and the later of two changes wins on
 * all hosts. A removal is an empty set, so that a host which was down does not bring the rules back.
 *
 * Sans I/O. Call `step` after records or members have changed, then sleep until `nextDeadline`. Changes are
 * stored by `keep` before they are announced. If it throws, nothing was announced, but the changes of other
 * hosts apply here.
 */
import { fromHex, toHex } from '../bytes.ts';
import { DelayedClock } from '../delayed-clock.ts';
import { getOrInsert } from '../maps.ts';
import { GONE_KEEP_MS } from '../networks/registry.ts';
import { SharedRecords, unlessMalformed } from '../networks/shared-records.ts';
import type { Announcement, SharedRecordsHost } from '../networks/shared-records.ts';
import { nextStamp } from '../stamp.ts';
import { TABLE } from '../state/interface.ts';
import {
  decodePart,
  decodeRuleSet,
  digestOf,
  encodePart,
  encodeRuleSet,
  joinParts,
  partsOf,
} from './rule-set-record.ts';
import type { Part, RuleSet } from './rule-set-record.ts';
import { StoredRules } from './stored-rules.ts';

export interface RuleStoreOptions extends SharedRecordsHost {
  /** ms since 1970. */
  readonly wall: () => number;
  readonly saved: readonly RuleSet[];
  /** When a network of each name was last removed, in ms since 1970. It is Infinity while one exists. */
  readonly lastUses: () => ReadonlyMap<string, number>;
  readonly keep: (sets: readonly RuleSet[]) => void;
  /** The result of `get` has changed for some network. */
  readonly onChange?: () => void;
}

/** One version of a network's rules. */
export interface KnownSet extends RuleSet {
  readonly digest: bigint;
  readonly rules: StoredRules;
  readonly parts: ReadonlyMap<string, Part>;
}

/** The limit for the sets of existing networks. A part has up to 752 bytes, so this is about 3 MB. */
const PARTS_IN_USE_MAX = 4_096;
/** The limit for removals and the sets of removed networks. The oldest are forgotten first. */
const IDLE_PARTS_MAX = 1_024;

/** A part with the author of its set. The author is empty until the whole set is known. */
type AuthoredPart = Part & { readonly by: string };

export class RuleStore {
  readonly #options: RuleStoreOptions;
  readonly #records: SharedRecords<AuthoredPart>;
  readonly #expiry = new DelayedClock();
  /** By the name of the network. */
  #sets: ReadonlyMap<string, KnownSet>;
  /** The complete sets that hosts announce, by digest, so that each is parsed once. */
  #announced: ReadonlyMap<bigint, KnownSet> = new Map();
  #isKept = true;
  #nextMs = 0;

  constructor(now: number, options: RuleStoreOptions) {
    this.#options = options;
    this.#records = new SharedRecords(now, options, {
      table: TABLE.storedRules,
      decode: (key, value) => [toHex(key), { ...decodePart(key, value), by: '' }],
      encode: encodePart,
      authorOf: ({ by }) => by,
      isOutdated: (announced, own) => announced.digest !== own.digest,
    });
    this.#sets = new Map(options.saved.map((set) => [set.network, known(set)]));
  }

  /** Also returns the empty set of a removal. */
  get(network: string): KnownSet | undefined {
    return this.#sets.get(network);
  }

  /** The networks whose rules, or their removal, no announcement contains, as of the last step. */
  unannounced(): string[] {
    const withRules = new Set(
      [...this.#announced.values()].flatMap((set) => (set.entries.length > 0 ? set.network : [])),
    );
    return [...this.#sets.values()]
      .filter(({ network, entries }) => entries.length > 0 || withRules.has(network))
      .flatMap(({ network, digest }) => (this.#announced.has(digest) ? [] : network));
  }

  nextDeadline(): number {
    return this.#nextMs;
  }

  /**
   * Replaces the rules of a network, including a version of the time `afterMs` that this host lacks. Throws
   * what `keep` throws, and RangeError if the cluster has no room.
   */
  change(now: number, wanted: Omit<RuleSet, 'atMs' | 'by'>, afterMs = 0): void {
    const { wall, self, keep } = this.#options;
    const atMs = nextStamp(wall(), this.get(wanted.network)?.atMs, afterMs);
    if (!this.hasRoomFor(wanted)) throw new RangeError('the stored rules of all networks are too large');
    const sets = new Map(this.#sets).set(wanted.network, known({ ...wanted, atMs, by: self }));
    keep([...sets.values()]);
    this.#isKept = true;
    this.#sets = sets;
    this.#options.onChange?.();
    this.step(now);
  }

  /** A set that does not grow always has room, also after concurrent changes have exceeded the limit. */
  hasRoomFor(wanted: Omit<RuleSet, 'atMs' | 'by'>): boolean {
    const { wall, self, lastUses } = this.#options;
    const bytes = encodeRuleSet({ ...wanted, atMs: Math.floor(wall()), by: self });
    const growth = partsOf(wanted.network, bytes).size - (this.get(wanted.network)?.parts.size ?? 0);
    const uses = lastUses();
    const inUse = [...this.#sets.values()].filter((set) => idleSince(set, uses) === Infinity);
    return growth <= 0 || inUse.reduce((sum, { parts }) => sum + parts.size, growth) <= PARTS_IN_USE_MAX;
  }

  /**
   * Forgets the changes from before this host's admission to a cluster, except for the rules of networks that
   * the cluster lacks. Those lose against any record of the cluster. Throws what `keep` throws.
   */
  yieldTo(now: number, isShared: (network: string) => boolean): void {
    const { self, state, keep } = this.#options;
    const own = [...this.#sets.values()]
      .filter(({ network, entries }) => entries.length > 0 && !isShared(network))
      .map((set) => known({ ...set, atMs: 0 }));
    keep(own);
    for (const { owner, key } of this.#records.received())
      if (owner === self) state.delete(now, 0, TABLE.storedRules, fromHex(key));
    this.#set(new Map(own.map((set) => [set.network, set])));
    this.step(now);
  }

  step(now: number): void {
    const received = this.#records.received();
    const sets = new Map(this.#sets);
    for (const set of this.#assemble(received)) {
      const before = sets.get(set.network);
      if (before === undefined || isLater(set, before)) sets.set(set.network, set);
    }
    this.#forgetIdle(sets, this.#expiry.read(now, this.#options.wall()));
    this.#set(sets);
    if (!this.#isKept) this.#options.keep([...sets.values()]);
    this.#isKept = true;
    const parts = [...sets.values()].flatMap(({ by, parts: all }) =>
      Array.from(all, ([key, part]) => [key, { ...part, by }] as const),
    );
    this.#nextMs = this.#records.publish(now, new Map(parts), received);
  }

  #assemble(received: readonly Announcement<Part>[]): Iterable<KnownSet> {
    const byDigest = new Map<bigint, Part[]>();
    for (const { value } of received) getOrInsert(byDigest, value.digest, () => []).push(value);
    const announced = new Map<bigint, KnownSet>();
    for (const [digest, parts] of byDigest) {
      const set = this.#announced.get(digest) ?? knownOfParts(parts);
      if (set !== undefined) announced.set(digest, set);
    }
    this.#announced = announced;
    return announced.values();
  }

  #forgetIdle(sets: Map<string, KnownSet>, reachedMs: number): void {
    if (sets.size === 0) return;
    const uses = this.#options.lastUses();
    const idle = Array.from(sets.values(), (set) => ({ set, sinceMs: idleSince(set, uses) }))
      .filter(({ sinceMs }) => sinceMs < Infinity)
      .sort((a, b) => b.sinceMs - a.sinceMs || (a.set.network < b.set.network ? -1 : 1));
    let room = IDLE_PARTS_MAX;
    for (const { set, sinceMs } of idle) {
      room -= set.parts.size;
      // A removal that looks old may come from a slow clock, and an absent host would bring the rules back.
      const hasExpired = set.entries.length > 0 && reachedMs - sinceMs > GONE_KEEP_MS;
      if (room < 0 || hasExpired) sets.delete(set.network);
    }
  }

  #set(sets: ReadonlyMap<string, KnownSet>): void {
    const isSame = ([network, { digest }]: [string, KnownSet]): boolean =>
      this.get(network)?.digest === digest;
    if (sets.size === this.#sets.size && [...sets].every(isSame)) return;
    this.#sets = sets;
    this.#isKept = false;
    this.#options.onChange?.();
  }
}

function known(set: RuleSet, bytes = encodeRuleSet(set)): KnownSet {
  const parts = partsOf(set.network, bytes);
  return { ...set, digest: digestOf(bytes), rules: new StoredRules(set.entries), parts };
}

function knownOfParts(parts: readonly Part[]): KnownSet | undefined {
  const bytes = joinParts(parts);
  return bytes && unlessMalformed(() => known(decodeRuleSet(bytes), bytes));
}

/** Infinity for the rules of an existing network. */
function idleSince({ network, atMs, entries }: RuleSet, uses: ReadonlyMap<string, number>): number {
  return entries.length === 0 ? atMs : Math.max(atMs, uses.get(network) ?? 0);
}

function isLater(a: KnownSet, b: KnownSet): boolean {
  return a.atMs === b.atMs ? a.digest > b.digest : a.atMs > b.atMs;
}
