import { backoffMs } from '../backoff.ts';
import { Estimate } from './estimate.ts';
import type { SearchOptions } from './options.ts';
import { Pace } from './pace.ts';
import { Trial, largestOf } from './trial.ts';
import type { RoundProbe } from './trial.ts';

/**
 * Packetization layer path MTU discovery for one path (DPLPMTUD, RFC 8899 §5), without ICMP.
 *
 * Each round sends probes of several sizes, one of them small enough to cross any working path. An answered
 * size passes. An unanswered one is in doubt, and counts as too large only after several rounds in which a
 * full queue cannot explain its loss (trial.ts). So loss, congestion, a dead path or a suspended host do not
 * lower the MTU.
 *
 *   base       nothing was answered yet: use the MTU of our own interface
 *   search     try sizes between the largest that passes and the smallest that doesn't
 *   complete   both are known: confirm the MTU at the pace of the traffic; try larger sizes now and then
 *   error      even the base size doesn't pass (§5.2.2); searched and confirmed like the others
 *
 * After a failed confirmation, further rounds with intermediate sizes follow at once. So a black hole (§4.3)
 * is found within a second, together with the size that still passes.
 */
export type PathState = 'base' | 'search' | 'complete' | 'error';

export interface Probe {
  /** Size of the IP packet. */
  readonly bytes: number;
  readonly token: number;
}

interface Sent {
  readonly probe: RoundProbe;
  readonly sentMs: number;
  /** The number under which the estimate has recorded the probe as lost. */
  lostAs?: number | undefined;
}

interface Round {
  readonly probes: readonly RoundProbe[];
  /** The probes that have been sent so far. */
  readonly sent: Sent[];
  /** Set if a size was in doubt when the round began. */
  readonly trial: Trial | undefined;
}

/** Sizes in one round, besides the control. */
const SIZES_PER_ROUND = 6;
/** With more paths, a search first tries only the MTU of the link, which most paths carry. */
const FEW_PATHS = 16;
/** Earlier probes whose late answers are still accepted. */
const REMEMBERED = 64;
const REMEMBERED_MS = 5_000;
/** A full queue can drop whole rounds, so a trial takes the path for dead only after more than these. */
const SILENT_TRIAL_ROUNDS = 4;
/** Retry interval while no probes can be sent. */
const NO_SESSION_MS = 100;

export class PathSearch {
  readonly #options: SearchOptions;
  readonly #estimate = new Estimate();
  readonly #pace = new Pace();
  /** Largest size that passes, 0 if nothing was answered yet; smallest that doesn't. */
  #low = 0;
  #high: number;
  /** The link's own MTU has not been tested yet. */
  #isLinkUntested = true;
  /** The sizes in doubt, and the rounds that have counted against each. */
  readonly #fails = new Map<number, number>();
  #trial: Trial | undefined;
  /** Sizes to test. */
  #batch: number[];
  /** The current round. */
  #round: Round | undefined;
  readonly #sent = new Map<number, Sent>();
  readonly #queue: Probe[] = [];
  #dueMs: number;
  #silentRounds = 0;
  /** Probes reserved for the next round, which can be sent from `atMs` on. */
  #reservation: { count: number; readonly atMs: number } | undefined;
  #isActive = false;
  #activeUntilMs = -Infinity;
  #confirmedMs = -Infinity;
  #raiseAtMs = Infinity;
  #raiseMs: number;
  #loweredMs = -Infinity;
  #blackHoles = 0;

  constructor(now: number, options: SearchOptions) {
    this.#options = options;
    const { linkBytes, timing, rng } = options;
    this.#high = linkBytes + 1;
    this.#raiseMs = timing.raiseMs;
    const between = knownSizes(timing.baseBytes, linkBytes, linkBytes);
    this.#batch = this.#below([timing.baseBytes, ...spread(between, SIZES_PER_ROUND - 2), linkBytes]);
    this.#dueMs = now + rng.float() * NO_SESSION_MS;
    options.budget.countPath(1);
  }

  /** Ends the search. */
  close(): void {
    const { budget } = this.#options;
    budget.countPath(-1);
    if (this.#isActive) budget.countActive(-1);
    budget.refund(this.#reservation?.count ?? 0);
  }

  /** The path MTU to use: bytes of an IP packet. */
  get mtu(): number {
    return this.#low === 0 || this.#isLinkUntested ? this.#options.linkBytes : this.#low;
  }

  /** The largest packet that was acknowledged; undefined if there is none. */
  get proven(): number | undefined {
    return this.#low === 0 ? undefined : this.#low;
  }

  get state(): PathState {
    if (this.#low === 0) return 'base';
    if (this.#low < this.#options.timing.baseBytes && this.#high <= this.#options.timing.baseBytes)
      return 'error';
    return this.#batch.length > 0 ? 'search' : 'complete';
  }

  get rttMs(): number | undefined {
    return this.#estimate.rttMs;
  }

  get loss(): number | undefined {
    return this.#estimate.loss;
  }

  /** How often a size that had passed stopped passing. */
  get blackHoles(): number {
    return this.#blackHoles;
  }

  nextDeadline(): number {
    return this.#dueMs;
  }

  /** The next probe to send. */
  pollProbe(): Probe | undefined {
    return this.#queue.shift();
  }

  /** These bytes were sent on the path. More traffic brings the next confirmation forward. */
  noteTraffic(now: number, bytes: number): void {
    const { budget, timing } = this.#options;
    const wasQuiet = now - this.#activeUntilMs >= timing.quietMs;
    this.#pace.noteTraffic(now, bytes);
    this.#activeUntilMs = now + timing.activeForMs;
    if (!this.#isActive) budget.countActive(1);
    this.#isActive = true;

    if (this.#round !== undefined || this.#low === 0 || this.#reservation !== undefined) return;
    const confirmMs = wasQuiet ? this.#busyMs() : this.#pacedMs();
    const pauseMs = Math.max(confirmMs, this.#trial?.pauseMs() ?? 0);
    this.#dueMs = Math.min(this.#dueMs, Math.max(now, this.#confirmedMs + pauseMs));
  }

  /** False if it doesn't belong to one of our probes. */
  handleAnswer(now: number, token: number, bytes: number): boolean {
    const sent = this.#sent.get(token);
    if (sent?.probe.bytes !== bytes) return false;
    this.#sent.delete(token);
    sent.probe.isAnswered = true;
    this.#estimate.answered(now - sent.sentMs);
    if (sent.lostAs !== undefined) this.#estimate.arrivedLate(sent.lostAs);
    this.#silentRounds = 0;
    // Probes from before a black hole don't show what passes now.
    if (sent.sentMs >= this.#loweredMs) this.#passed(bytes);

    const round = this.#round;
    if (round?.sent.includes(sent) !== true) return true;
    if (round.trial?.isSpread !== true) this.#shortenWait(now, now - sent.sentMs);
    const endsTrial = round.trial !== undefined && bytes === largestOf(round.probes);
    if (endsTrial || round.probes.every(({ isAnswered }) => isAnswered)) this.#closeRound(now, round);
    return true;
  }

  /**
   * Our own kernel refused the size. That is certain, so it needs no repetition, only a round that finds a
   * smaller size.
   */
  handleTooLong(token: number): void {
    const sent = this.#sent.get(token);
    if (sent !== undefined) this.#fails.set(sent.probe.bytes, this.#options.timing.triesMost);
  }

  handleDeadline(now: number): void {
    if (now < this.#dueMs) return;
    const round = this.#round;
    if (round === undefined) this.#openRound(now);
    else if (round.sent.length < round.probes.length) this.#sendBurst(now, round);
    else this.#closeRound(now, round);
  }

  #openRound(now: number): void {
    // A raise would discard the doubts of a running trial.
    if (now >= this.#raiseAtMs && this.#trial === undefined) this.#beginRaise();
    const probes = this.#planRound();
    // The ballast counts as one probe, because it has about the bytes of one.
    const count = probes.filter(({ role }) => role === 'size').length + (this.#trial === undefined ? 0 : 1);
    if (!this.#maySend(now, count)) return;

    this.#round = { probes, sent: [], trial: this.#trial };
    this.#confirmedMs = now;
    if (this.#trial === undefined && this.#batch.length === 0) this.#pace.noteProbe();
    this.#sendBurst(now, this.#round);
  }

  #planRound(): RoundProbe[] {
    const { timing, rng, budget, linkBytes } = this.#options;
    const isSuspect = this.#fails.has(this.#low);
    const batch = this.#low === 0 && budget.paths > FEW_PATHS ? [linkBytes] : this.#batch;
    const wanted = this.#below(isSuspect ? this.#fallbackSizes() : [this.#low, ...batch]);
    const sizes = wanted.filter((size) => size > timing.floorBytes);

    if (this.#low > 0 && sizes.some((size) => this.#fails.has(size))) {
      this.#trial ??= new Trial(timing, rng);
      return this.#trial.plan(sizes, this.#waitMs());
    }
    this.#trial = undefined;
    return [timing.floorBytes, ...sizes].map((bytes) => ({ bytes, role: 'size', gapMs: 0 }));
  }

  /** Sends the round's probes up to its next gap. */
  #sendBurst(now: number, round: Round): void {
    const { rng } = this.#options;
    for (const probe of round.probes.slice(round.sent.length)) {
      // 53 bits.
      const token = rng.u32() * 0x20_0000 + (rng.u32() >>> 11);
      const sent = { probe, sentMs: now };
      round.sent.push(sent);
      this.#sent.set(token, sent);
      this.#queue.push({ bytes: probe.bytes, token });

      this.#dueMs = now + (round.probes[round.sent.length]?.gapMs ?? this.#waitMs());
      if (this.#dueMs > now) break;
    }
    this.#forgetOld(now);
  }

  /** The timeout of an answer. A full queue can hold a probe for seconds. */
  #waitMs(): number {
    const { firstWaitMs, leastWaitMs, mostWaitMs } = this.#options.timing;
    const mostMs = this.#trial?.isSpread === true ? REMEMBERED_MS : mostWaitMs;
    return this.#estimate.waitMs(firstWaitMs, leastWaitMs, mostMs);
  }

  /** Whether this many probes can be sent now. Otherwise sets the time for the next attempt. */
  #maySend(now: number, count: number): boolean {
    const { budget, canProbe } = this.#options;
    if (!canProbe()) {
      budget.refund(this.#reservation?.count ?? 0);
      this.#reservation = undefined;
      // All paths without a session share one wake-up.
      this.#dueMs = (Math.floor(now / NO_SESSION_MS) + 1) * NO_SESSION_MS;
      return false;
    }
    // The sizes may have changed while the round was waiting.
    const more = count - (this.#reservation?.count ?? 0);
    const waitMs = budget.spend(now, more);
    this.#reservation ??= { count, atMs: now + waitMs };
    this.#reservation.count = count;
    if (now < this.#reservation.atMs) {
      this.#dueMs = this.#reservation.atMs;
      return false;
    }
    this.#reservation = undefined;
    return true;
  }

  /**
   * Shortens the wait after the first answer: the probes of a round were sent together, so their answers
   * arrive together.
   */
  #shortenWait(now: number, rttMs: number): void {
    this.#dueMs = Math.min(this.#dueMs, now + Math.max(rttMs, this.#options.timing.leastWaitMs));
  }

  /** Sizes for a failed confirmation: the previous MTU and smaller ones. */
  #fallbackSizes(): number[] {
    const { timing, linkBytes } = this.#options;
    const from = this.#low > timing.baseBytes ? timing.baseBytes : timing.floorBytes;
    const between = candidates(from, this.#low, linkBytes, timing.stepBytes, SIZES_PER_ROUND - 2);
    return [from, ...between, this.#low];
  }

  #closeRound(now: number, round: Round): void {
    const { probes, trial } = round;
    const largest = largestOf(probes.filter(({ isAnswered }) => isAnswered));
    this.#round = undefined;
    this.#noteLoss(now, round, largest);

    const isConclusive = trial?.judge(probes) ?? true;
    if (largest === 0) this.#silentRounds += 1;
    else if (isConclusive) this.#countFails(now, round, largest);

    if (trial?.isStale === true) for (const size of this.#fails.keys()) this.#fails.set(size, 1);
    if (this.#fails.size === 0) this.#trial = undefined;
    this.#settle(now);
  }

  /** `largest` is the largest size that was answered in the round. */
  #noteLoss(now: number, { sent, trial }: Round, largest: number): void {
    const [control] = sent;
    if (trial === undefined && control !== undefined)
      control.lostAs = this.#estimate.note(now, control.probe.isAnswered === true);

    // A trial can end while its later probes are still on their way.
    const lastAnswered = sent.findLastIndex(({ probe }) => probe.isAnswered);
    const settled = this.#fails.size === 0 ? sent.slice(0, lastAnswered + 1) : sent;
    for (const { probe } of settled)
      if (probe.bytes <= largest) this.#estimate.noteFitting(probe.isAnswered === true);
  }

  /** Counts the round against each of its sizes above `largest`. */
  #countFails(now: number, { probes, trial }: Round, largest: number): void {
    const { timing } = this.#options;
    const lost = probes.filter(({ role, bytes }) => role === 'size' && bytes > largest);

    for (const bytes of this.#below(lost.map((probe) => probe.bytes))) {
      const fails = (this.#fails.get(bytes) ?? 0) + 1;
      this.#fails.set(bytes, fails);
      // Only a trial shows which size passes instead.
      if (trial === undefined || fails < this.#estimate.tries(trial.leastTries, timing.triesMost)) continue;
      this.#failed(now, bytes, trial.largest);
      return;
    }
  }

  #passed(bytes: number): void {
    // The rounds that have counted against this size were mere loss.
    for (let i = this.#fails.get(bytes) ?? 0; i > 0; i--) this.#estimate.noteFitting(false);

    this.#low = Math.max(this.#low, bytes);
    for (const size of this.#fails.keys()) if (size <= bytes) this.#fails.delete(size);
    if (bytes >= this.#high) this.#high = this.#options.linkBytes + 1;
    if (bytes >= this.#options.linkBytes) this.#isLinkUntested = false;
    this.#trimBatch();
  }

  /**
   * This size is too large. Lowers the MTU if it was larger, to `largest`, the largest size answered in the
   * trial.
   */
  #failed(now: number, bytes: number, largest: number): void {
    const { timing } = this.#options;
    this.#trial = undefined;
    this.#high = Math.min(this.#high, bytes);
    this.#isLinkUntested = false;
    if (this.#low >= bytes) {
      this.#blackHoles += 1;
      this.#loweredMs = now;
      this.#low = Math.min(Math.max(largest, timing.floorBytes), bytes - 1);
      this.#raiseMs = timing.raiseSoonMs;
      this.#raiseAtMs = Infinity;
      this.#batch = this.#nextBatch();
    }
    for (const size of this.#fails.keys()) if (size >= this.#high) this.#fails.delete(size);
    this.#trimBatch();
  }

  #trimBatch(): void {
    this.#batch = this.#batch.filter((size) => size > this.#low && size < this.#high);
  }

  #nextBatch(): number[] {
    const { linkBytes, timing } = this.#options;
    return candidates(this.#low, this.#high, linkBytes, timing.stepBytes, SIZES_PER_ROUND - 1);
  }

  /** Decides what to do after a round, and when. */
  #settle(now: number): void {
    const { budget, timing, rng } = this.#options;
    if (this.#isActive && now >= this.#activeUntilMs) {
      this.#isActive = false;
      budget.countActive(-1);
    }

    const trialPauseMs = this.#trial?.pauseMs() ?? 0;
    if (this.#silentRounds > (this.#trial === undefined ? 0 : SILENT_TRIAL_ROUNDS)) {
      const most = this.#isActive && this.#low > 0 ? this.#busyMs() * 2 : timing.confirmIdleMs;
      const wait = backoffMs(timing.silentMs, Math.min(this.#silentRounds - 1, 10), most);
      this.#dueMs = now + Math.max(wait, trialPauseMs) * (0.75 + rng.float() / 2);
      return;
    }

    if (this.#low > 0 && this.#batch.length === 0) this.#batch = this.#nextBatch();
    if (this.#batch.length > 0 || this.#fails.has(this.#low)) {
      this.#dueMs = now + trialPauseMs;
      return;
    }

    this.#scheduleRaise(now);
    const idleMs = budget.confirmMs(false, timing.confirmIdleMs) * (0.75 + rng.float() / 2);
    const every = Math.min(idleMs, this.#isActive ? this.#pacedMs() : Infinity);
    this.#dueMs = Math.min(now + every, Math.max(now, this.#raiseAtMs));
  }

  /** The interval of confirmations during a bulk transfer. */
  #busyMs(): number {
    const { budget, timing } = this.#options;
    return budget.confirmMs(true, timing.confirmActiveMs);
  }

  /** The interval of confirmations for the present traffic. */
  #pacedMs(): number {
    const earnedMs = Math.min(this.#pace.intervalMs(this.#low), this.#options.timing.confirmIdleMs);
    return Math.max(this.#busyMs(), earnedMs);
  }

  /** The search is finished. Schedules the next test of larger sizes, at growing intervals. */
  #scheduleRaise(now: number): void {
    this.#isLinkUntested = false;
    const isWorthIt = this.#low < this.#options.linkBytes;
    if (!isWorthIt) this.#raiseAtMs = Infinity;
    else if (this.#raiseAtMs === Infinity) this.#raiseAtMs = now + this.#raiseMs;
  }

  #beginRaise(): void {
    this.#raiseAtMs = Infinity;
    this.#raiseMs = backoffMs(this.#raiseMs, 1, this.#options.timing.raiseMostMs);
    this.#high = this.#options.linkBytes + 1;
    this.#fails.clear();
    this.#batch = this.#nextBatch();
  }

  /** Limits the sizes to our own MTU, ascending and without duplicates. */
  #below(sizes: readonly number[]): number[] {
    const { linkBytes } = this.#options;
    return [...new Set(sizes.map((size) => Math.min(size, linkBytes)))].sort((a, b) => a - b);
  }

  #forgetOld(now: number): void {
    for (const [token, { sentMs }] of this.#sent) {
      if (now - sentMs <= REMEMBERED_MS && this.#sent.size <= REMEMBERED) return;
      this.#sent.delete(token);
    }
  }
}

/** Ethernet MTU less common overheads: PPPoE, GRE, VXLAN, IPsec, WireGuard, cloud networks. */
const COMMON_MTUS = [
  1_280, 1_300, 1_320, 1_340, 1_350, 1_360, 1_372, 1_380, 1_390, 1_400, 1_410, 1_420, 1_430, 1_440, 1_450,
  1_454, 1_460, 1_464, 1_472, 1_476, 1_480, 1_488, 1_492, 1_500, 2_000, 3_000, 4_000, 8_500, 8_900, 8_950,
  9_000, 9_001,
];

/** Common sizes between `low` and `high`, ascending. Includes `linkBytes`, the MTU of our own interface. */
function knownSizes(low: number, high: number, linkBytes: number): number[] {
  const end = Math.min(high, linkBytes + 1);
  const known = COMMON_MTUS.filter((size) => size > low && size < end && size !== linkBytes);
  if (linkBytes > low && linkBytes < end) known.push(linkBytes);
  return known;
}

/**
 * Chooses up to `count` sizes to probe between the largest that passes (`low`) and the smallest that doesn't
 * (`high`): common MTUs first, then smaller steps. None exceeds `linkBytes`. The result is ascending, and is
 * empty when the search is finished, because the limits are no more than `step` apart.
 */
function candidates(low: number, high: number, linkBytes: number, step: number, count: number): number[] {
  const end = Math.min(high, linkBytes + 1);
  if (end - low <= 1 || (end - low <= step && high <= linkBytes)) return [];
  const known = knownSizes(low, high, linkBytes);
  if (known.length > 0) return spread(known, count);
  const finer = Array.from(
    { length: count },
    (_, i) => low + Math.floor(((end - low) * (i + 1)) / (count + 1)),
  );
  return [...new Set(finer)].filter((size) => size > low);
}

/** `count` evenly spaced sizes, including the first and the last. */
function spread(sizes: readonly number[], count: number): number[] {
  if (sizes.length <= count) return [...sizes];
  const picked = Array.from({ length: count }, (_, i) => Math.round((i * (sizes.length - 1)) / (count - 1)));
  return picked.map((index) => sizes[index] as number);
}
