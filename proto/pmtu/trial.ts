/**
 * Tells a narrow path from a full queue. Both drop a large probe and pass a small one.
 *
 * Once a size is in doubt, each round is a trial. Its probes are followed by ballast: small probes, back to
 * back, that together have the bytes of the largest one. A narrow path passes the ballast. A queue that
 * has no room for the large probe has none for the ballast either, and such a round proves nothing.
 *
 * A queue that stays full takes only the start of a burst. So after inconclusive rounds the sizes are spread
 * out in time, which gives each of them the same chance as the ballast.
 *
 * A full queue that counts packets may never take all the ballast, but it also favours no size. A tiny probe
 * behind the ballast identifies such a queue, because one that counts bytes usually has room left for it.
 */
import { backoffMs } from '../backoff.ts';
import type { Rng } from '../env.ts';
import type { PathTiming } from './options.ts';

export interface RoundProbe {
  /** Size of the IP packet. */
  readonly bytes: number;
  readonly role: 'size' | 'ballast' | 'tail';
  /** The time between the previous probe of the round and this one. */
  readonly gapMs: number;
  isAnswered?: true;
}

/** The smallest probe that a peer answers over IPv6. */
const TAIL_BYTES = 112;
/** Enough for jumbo frames. Larger sizes get a lighter ballast, because a peer limits its answers. */
const PARTS_MAX = 16;
/** Inconclusive rounds in a row: until probes are spread out, until `isStale`, and until rounds slow down. */
const SPREAD_AFTER = 3;
const STALE_AFTER = 16;
const PAUSE_AFTER = 32;
const PAUSE_MS = { first: 250, most: 10_000 };
/** Rounds at a fixed interval can meet a steadily draining queue in the same phase each time. */
const JITTER_MS = 10;
/** The tails lost in a row after which the queue is taken to count packets. */
const LOST_TAILS = 8;

export class Trial {
  readonly #timing: PathTiming;
  readonly #rng: Rng;
  #inconclusiveRounds = 0;
  #wasInconclusive = false;
  #hasLostPart = false;
  #lostTails = 0;
  #isSpread = false;
  #largest = 0;

  constructor(timing: PathTiming, rng: Rng) {
    this.#timing = timing;
    this.#rng = rng;
  }

  get isSpread(): boolean {
    return this.#isSpread;
  }

  /** The largest probe that was answered. */
  get largest(): number {
    return this.#largest;
  }

  /** How many rounds must count against a size. Each sign of congestion raises the number. */
  get leastTries(): number {
    const { tries, floorBytes } = this.#timing;
    if (this.#wasInconclusive) return 4 * tries;
    if (this.#largest > floorBytes) return tries;

    // Few paths pass nothing but the ballast. A full queue does so if it drains just before the ballast, and
    // it then often drops the spare part.
    return (this.#hasLostPart ? 4 : 2) * tries;
  }

  /** Earlier rounds no longer count, because a queue that drains within a burst lets a rare ballast pass. */
  get isStale(): boolean {
    return this.#inconclusiveRounds >= STALE_AFTER && this.#lostTails < LOST_TAILS;
  }

  /** The pause before the next round. It keeps the probes from adding to lasting congestion. */
  pauseMs(): number {
    const excess = this.#inconclusiveRounds - PAUSE_AFTER;
    return excess < 0 ? this.#rng.float() * JITTER_MS : backoffMs(PAUSE_MS.first, excess, PAUSE_MS.most);
  }

  /** The probes of a round, in the order of sending. `sizes` ascend, and `waitMs` is an answer's timeout. */
  plan(sizes: readonly number[], waitMs: number): RoundProbe[] {
    const gapMs = (): number => (this.#isSpread ? (this.#rng.float() * waitMs) / 4 : 0);
    const topBytes = Math.max(...sizes);
    const open = sizes.filter((bytes) => bytes > this.#largest).toReversed();
    const probes = open.map((bytes): RoundProbe => ({ bytes, role: 'size', gapMs: gapMs() }));

    for (const [index, bytes] of this.#ballast(topBytes).entries())
      probes.push({ bytes, role: 'ballast', gapMs: index === 0 ? gapMs() : 0 });
    if (this.#isSpread) probes.push({ bytes: TAIL_BYTES, role: 'tail', gapMs: 0 });

    // The queue may have drained while the round was being sent.
    probes.push({ bytes: topBytes, role: 'size', gapMs: gapMs() });
    return probes;
  }

  /** Takes a finished round. Returns false if a full queue can explain the loss of its large probes. */
  judge(probes: readonly RoundProbe[]): boolean {
    const answered = probes.filter(({ isAnswered }) => isAnswered);
    this.#largest = Math.max(this.#largest, largestOf(answered));

    const ballast = probes.filter(({ role }) => role === 'ballast');
    const passedParts = ballast.filter(({ isAnswered }) => isAnswered).length;
    if (passedParts < ballast.length) this.#hasLostPart = true;
    const hadRoom = passedParts >= ballast.length - this.#spareParts();
    if (this.#isSpread && !hadRoom) {
      if (answered.some(({ role }) => role === 'tail')) this.#lostTails = 0;
      else if (passedParts > 0) this.#lostTails += 1;
    }

    const countsPackets = this.#lostTails >= LOST_TAILS;
    const isConclusive = hadRoom || (countsPackets && passedParts > 0);
    if (!isConclusive) this.#wasInconclusive = true;
    this.#inconclusiveRounds = isConclusive ? 0 : this.#inconclusiveRounds + 1;
    if (this.#inconclusiveRounds >= SPREAD_AFTER) this.#isSpread = true;
    return isConclusive;
  }

  /** The sizes of the ballast for a probe of `topBytes`. */
  #ballast(topBytes: number): number[] {
    // Few large parts are the stricter test. Small ones take turns with them, in case the path narrows again.
    const passingBytes = this.#inconclusiveRounds % 2 === 0 ? this.#largest : 0;
    const fewestParts = Math.ceil(topBytes / Math.max(this.#timing.floorBytes, passingBytes));

    // The parts change after a lost tail, because they may have filled a queue of bytes exactly.
    const parts = fewestParts + (this.#lostTails % 2);
    const length = Math.min(parts, PARTS_MAX) + this.#spareParts();
    return Array.from({ length }, () => Math.ceil(topBytes / parts));
  }

  /** A spare part makes up for random loss. It would give the ballast an advantage in a full queue. */
  #spareParts(): number {
    return this.#isSpread ? 0 : 1;
  }
}

/** The size of the largest probe, or 0 if there is none. */
export function largestOf(probes: readonly RoundProbe[]): number {
  return Math.max(0, ...probes.map(({ bytes }) => bytes));
}
