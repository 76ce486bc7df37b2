import { backoffMs } from '../backoff.ts';
import type { Address } from '../env.ts';
import { dropOldest } from '../maps.ts';
import { below, shuffle } from '../rng.ts';
import { isStandIn } from '../stand-in.ts';
import type { SwimContext } from './context.ts';
import type { Exchange } from './exchange.ts';
import type { Member } from './interface.ts';
import { pickFully } from './member-table.ts';
import type { Members } from './member-table.ts';
import type { Membership } from './membership.ts';
import type { PacketSender } from './packet-sender.ts';
import { addressKey, isUp } from './peer.ts';
import type { Prober } from './prober.ts';
import type { Timer } from './timer-heap.ts';

/**
 * Reconnects the parts of a split cluster, and finds the cluster at the start. memberlist leaves both to its
 * users.
 *
 * - Failed members are pinged for three days. All live members together ping each one about once a second,
 *   whatever
 * the size of the cluster. The first answer leads to a push/pull at once, so the parts of a split reconnect
 * within seconds.
 * - Seeds are joined until one answers, and again whenever none is alive. A host that is alone also tries the
 *   members
 * that it knew in earlier runs.
 *
 * The list of failed members is kept here, because the member table forgets them after half a minute. Members
 * that left are not tried.
 */
const TRY_EVERY_MS = 2000;
/** How many pings each failed member gets in one `TRY_EVERY_MS`, from all live members together. */
const TRIES = 2;
/** The most pings that this host sends in one `TRY_EVERY_MS`. */
const MAX_TRIES = 8;
const FAILED_FOR_MS = 72 * 3600 * 1000;
const MAX_FAILED = 4096;
/**
 * Minimum time between two push/pulls with failed members that answer again. When a partition heals, many of
 * them answer at once, but one push/pull brings the state of their whole side.
 */
const MERGE_EVERY_MS = 2000;
const SEEDS_EVERY_MS = 30_000;
const JOINS_AT_ONCE = 3;
/** Members of earlier runs to try in one round, after the seeds. */
const KNOWN_IN_ROUND = 6;
const BACK_OFF_FROM_MS = 1000;
const BACK_OFF_TO_MS = 30_000;
/** Maximum pause while this host is alone, so that it finds the first other host soon. */
const BACK_OFF_ALONE_TO_MS = 6000;
const JITTER = 0.2;
/** After a restart, this many members get the announcement directly. Gossip spreads it to the rest. */
const MAX_NOTIFIED = 64;

interface Failed {
  readonly name: string;
  readonly addr: Address;
  readonly incarnation: number;
  readonly sinceMs: number;
}

export interface RejoinParts {
  readonly table: Members;
  readonly membership: Membership;
  readonly exchange: Exchange;
  readonly prober: Prober;
  readonly sender: PacketSender;
}

export class Rejoin {
  readonly #context: SwimContext;
  readonly #parts: RejoinParts;
  /** By name, oldest failure first. */
  readonly #failed = new Map<string, Failed>();
  #seeds: readonly Address[];
  #known: Address[] = [];
  #seedTimer: Timer | undefined;
  #isJoiningSeeds = false;
  #isFirstJoin = true;
  #backOffMs = BACK_OFF_FROM_MS;
  #mergedMs = -Infinity;

  constructor(context: SwimContext, parts: RejoinParts) {
    this.#context = context;
    this.#parts = parts;
    this.#seeds = context.settings.seeds;
  }

  /** Replaces the seeds. A running attempt is finished first. */
  setSeeds(now: number, seeds: readonly Address[]): void {
    this.#seeds = seeds;
    this.#startSeeds(now);
  }

  /** Members of earlier runs, tried while this host is alone. */
  setKnown(now: number, known: readonly Address[]): void {
    this.#known = [...known];
    shuffle(this.#context.rng, this.#known);
    this.#startSeeds(now);
  }

  start(now: number): void {
    this.#schedule(now, TRY_EVERY_MS, (later) => this.#tryFailed(later));
    this.#seedRound(now);
  }

  /** Remembers failed members, and forgets those that are back or left. */
  memberChanged({ name, addr, state, incarnation, stateChangeMs }: Member): void {
    if (state === 'suspect') return;
    this.#failed.delete(name);
    if (state !== 'dead') return;
    this.#failed.set(name, { name, addr, incarnation, sinceMs: stateChangeMs });
    dropOldest(this.#failed, MAX_FAILED);
  }

  forget(name: string): void {
    this.#failed.delete(name);
  }

  #tryFailed(now: number): void {
    this.#schedule(now, TRY_EVERY_MS, (later) => this.#tryFailed(later));
    for (const [name, { sinceMs }] of this.#failed) {
      if (now - sinceMs <= FAILED_FOR_MS) break;
      this.#failed.delete(name);
    }
    const { table, membership, prober } = this.#parts;
    if (this.#failed.size === 0 || membership.hasLeft) return;
    const { rng, counts } = this.#context;
    // Send this host's share of the pings. It is often less than one, so round it at random to keep the
    // average.
    const share = Math.min(MAX_TRIES, (TRIES * this.#failed.size) / Math.max(1, table.upCount));
    const tries = Math.floor(share + rng.float());
    const candidates = tries === 0 ? [] : [...this.#failed.values()];
    for (let i = 0; i < tries; i++) {
      const failed = candidates[below(rng, candidates.length)] as Failed;
      counts.add('rejoin-ping');
      prober.contact(now, failed, TRY_EVERY_MS, (later) => this.#contacted(later, failed));
    }
  }

  /** The member is alive: exchange states, because both sides may have missed changes. */
  #contacted(now: number, { name, addr }: Failed): void {
    if (!this.#failed.has(name) || now - this.#mergedMs < MERGE_EVERY_MS) return;
    this.#mergedMs = now;
    this.#context.counts.add('rejoin-merge');
    this.#parts.exchange.pushPull(now, addr, true, () => undefined);
  }

  #startSeeds(now: number): void {
    this.#backOffMs = BACK_OFF_FROM_MS;
    if (this.#isJoiningSeeds) return;
    this.#seedTimer?.cancel();
    this.#seedRound(now);
  }

  #seedRound(now: number): void {
    const seeds = this.#others();
    if (seeds.length === 0 && this.#known.length === 0) return;
    const { hasLeft } = this.#parts.membership;
    const wanted = hasLeft || this.#isSeedAlive(seeds) ? [] : [...seeds];
    // Shuffle, so that not all hosts of a starting cluster join through the first seed.
    shuffle(this.#context.rng, wanted);
    if (!hasLeft && this.#isAlone()) {
      const some = this.#known.splice(0, KNOWN_IN_ROUND);
      this.#known.push(...some);
      wanted.push(...some);
    }
    if (wanted.length === 0) {
      this.#seedsAgain(now, true);
      return;
    }
    this.#isJoiningSeeds = true;
    this.#joinSome(now, wanted);
  }

  /** Tries three addresses at a time, the next three when these have failed. */
  #joinSome(now: number, addresses: readonly Address[]): void {
    const some = addresses.slice(0, JOINS_AT_ONCE);
    const rest = addresses.slice(JOINS_AT_ONCE);
    let isJoined = false;
    let left = some.length;
    for (const addr of some) {
      this.#parts.exchange.pushPull(now, addr, true, (later, error) => {
        this.#context.events.push({ type: 'join-result', addr, error });
        isJoined ||= error === undefined;
        if (error === undefined) this.#announceReturn();
        left -= 1;
        if (left > 0) return;
        if (isJoined || rest.length === 0) this.#seedsAgain(later, isJoined);
        else this.#joinSome(later, rest);
      });
    }
  }

  /**
   * Members accept no encrypted session from a host that they list as down, and a gossip round takes 200 ms.
   */
  #announceReturn(): void {
    const { table, membership, sender } = this.#parts;
    const isRestart = this.#isFirstJoin && membership.hasRefuted && !membership.hasLeft;
    this.#isFirstJoin = false;
    if (!isRestart) return;
    for (const peer of pickFully(table, MAX_NOTIFIED, (each) => each !== membership.self && isUp(each)))
      sender.sendPlain(peer.addr, [membership.announcement], peer);
  }

  #seedsAgain(now: number, hasJoined: boolean): void {
    this.#isJoiningSeeds = false;
    // Behind a router, each attempt takes a mapping, and the uplinks find a member that returns.
    const isUrgent = this.#isAlone() && !isStandIn(this.#parts.membership.self.addr.ip);
    const longestMs = isUrgent ? BACK_OFF_ALONE_TO_MS : BACK_OFF_TO_MS;
    const waitMs = hasJoined ? SEEDS_EVERY_MS : Math.min(longestMs, this.#backOffMs);
    this.#backOffMs = hasJoined ? BACK_OFF_FROM_MS : backoffMs(this.#backOffMs, 1, longestMs);
    this.#seedTimer = this.#schedule(now, waitMs, (later) => this.#seedRound(later));
  }

  #others(): readonly Address[] {
    const own = addressKey(this.#parts.membership.self.addr);
    return this.#seeds.filter((seed) => addressKey(seed) !== own);
  }

  #isSeedAlive(seeds: readonly Address[]): boolean {
    return seeds.some((seed) => this.#parts.table.atExactly(seed)?.state === 'alive');
  }

  #isAlone(): boolean {
    return this.#parts.table.upCount <= 1;
  }

  #schedule(now: number, ms: number, run: (now: number) => void): Timer {
    const jitter = 1 + (this.#context.rng.float() * 2 - 1) * JITTER;
    return this.#context.timers.at(now + ms * jitter, run);
  }
}
