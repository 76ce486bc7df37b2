/**
 * Replicates the stored rules of all networks, by the name of the network. A change replaces a network's
 * whole set, and a removal is an empty set.
 */
import { toHex } from '../bytes.ts';
import { memoized } from '../maps.ts';
import { GONE_KEEP_MS } from '../networks/registry.ts';
import { unlessMalformed } from '../networks/shared-records.ts';
import type { Announcement } from '../networks/shared-records.ts';
import { StampedStore } from '../networks/stamped-store.ts';
import type { StampedStoreOptions, StampedType, Unstamped } from '../networks/stamped-store.ts';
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

/** When a network of each name was last removed, in ms since 1970. It is Infinity while one exists. */
export type LastUses = Pick<ReadonlyMap<string, number>, 'get'>;

export interface RuleStoreOptions extends StampedStoreOptions<RuleSet> {
  readonly lastUses: () => LastUses;
}

/** One version of a network's rules. */
export interface KnownSet extends RuleSet {
  readonly digest: bigint;
  readonly rules: StoredRules;
  readonly parts: ReadonlyMap<string, AuthoredPart>;
}

/** The limit for the sets of existing networks. A part has up to 752 bytes, so this is about 3 MB. */
const PARTS_IN_USE_MAX = 4_096;
/** The limit for removals and the sets of removed networks. The oldest are forgotten first. */
const IDLE_PARTS_MAX = 1_024;

/** A part with the author of its set. The author is empty until the whole set is known. */
type AuthoredPart = Part & { readonly by: string };

const RULE_SET: StampedType<RuleSet, KnownSet, AuthoredPart> = {
  table: TABLE.storedRules,
  decode: (key, value) => [toHex(key), { ...decodePart(key, value), by: '' }],
  encode: encodePart,
  authorOf: ({ by }) => by,
  isOutdated: (announced, own) => announced.digest !== own.digest,
  keyOf: ({ network }) => network,
  parse: known,
  partsOf: memoized((sets) => new Map([...sets.values()].flatMap(({ parts }) => [...parts]))),
  isRemoval: ({ entries }) => entries.length === 0,
  isLater: (a, b) => (a.atMs === b.atMs ? a.digest > b.digest : a.atMs > b.atMs),
};

export class RuleStore extends StampedStore<RuleSet, KnownSet, AuthoredPart> {
  readonly #options: RuleStoreOptions;
  /** The complete sets that hosts announce, by digest, so that each is parsed once. */
  #announced: ReadonlyMap<bigint, KnownSet> = new Map();

  constructor(now: number, options: RuleStoreOptions) {
    super(now, options, RULE_SET);
    this.#options = options;
  }

  /** Also returns the empty set of a removal. */
  get(network: string): KnownSet | undefined {
    return this.values.get(network);
  }

  /** The networks whose rules, or their removal, no announcement contains, as of the last step. */
  unannounced(): string[] {
    const withRules = new Set(
      [...this.#announced.values()].flatMap((set) => (set.entries.length > 0 ? set.network : [])),
    );
    return [...this.values.values()]
      .filter(({ network, entries }) => entries.length > 0 || withRules.has(network))
      .flatMap(({ network, digest }) => (this.#announced.has(digest) ? [] : network));
  }

  /**
   * Replaces the rules of a network, including a version of the time `afterMs` that this host lacks. Throws
   * what `keep` throws, and RangeError if the cluster has no room.
   */
  change(now: number, wanted: Unstamped<RuleSet>, afterMs?: number): void {
    if (!this.hasRoomFor(wanted)) throw new RangeError('the stored rules of all networks are too large');
    this.write(now, [wanted], afterMs);
  }

  /** A set that does not grow always has room, also after concurrent changes have exceeded the limit. */
  hasRoomFor(wanted: Unstamped<RuleSet>): boolean {
    const { wall, self, lastUses } = this.#options;
    const bytes = encodeRuleSet({ ...wanted, atMs: Math.floor(wall()), by: self });
    const growth = partsOf(wanted.network, bytes).size - (this.get(wanted.network)?.parts.size ?? 0);
    const uses = lastUses();
    const inUse = [...this.values.values()].filter((set) => idleSince(set, uses) === Infinity);
    return growth <= 0 || inUse.reduce((sum, { parts }) => sum + parts.size, growth) <= PARTS_IN_USE_MAX;
  }

  protected valuesIn(received: readonly Announcement<Part>[]): [string, KnownSet][] {
    const byDigest = new Map<bigint, Part[]>();
    for (const { value } of received) byDigest.getOrInsertComputed(value.digest, () => []).push(value);
    const announced = new Map<bigint, KnownSet>();
    for (const [digest, parts] of byDigest) {
      const set = this.#announced.get(digest) ?? knownOfParts(parts);
      if (set !== undefined) announced.set(digest, set);
    }
    this.#announced = announced;
    return Array.from(announced.values(), (set) => [set.network, set]);
  }

  protected prune(sets: Map<string, KnownSet>, reachedMs: number): void {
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
}

function known(set: RuleSet, bytes = encodeRuleSet(set)): KnownSet {
  const parts = new Map<string, AuthoredPart>();
  for (const [key, part] of partsOf(set.network, bytes)) parts.set(key, { ...part, by: set.by });
  return { ...set, digest: digestOf(bytes), rules: new StoredRules(set.entries), parts };
}

function knownOfParts(parts: readonly Part[]): KnownSet | undefined {
  const bytes = joinParts(parts);
  return bytes && unlessMalformed(() => known(decodeRuleSet(bytes), bytes));
}

/** Infinity for the rules of an existing network. */
function idleSince({ network, atMs, entries }: RuleSet, uses: LastUses): number {
  return entries.length === 0 ? atMs : Math.max(atMs, uses.get(network) ?? 0);
}
