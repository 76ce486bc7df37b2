/**
 * The date that this host uses to timestamp revocations and similar records, and to compute their age. It is
 * this host's wall clock, unless most live hosts have a very different date, as when a machine starts without
 * a clock battery or a time service.
 *
 * The median of all clocks is used then, so a minority cannot move it. If there are two middle values, as
 * with two hosts, the one nearer to this host's clock counts. A wrong date is not corrected in that case, so
 * callers must not rely on this clock alone. The clocks of workers do not count.
 */
import { setNewest } from '../../maps.ts';
import type { MemberRights } from '../interface.ts';
import type { Owners } from '../log/owners.ts';
import type { Store } from '../log/store.ts';
import { hlcMs } from '../records/hlc.ts';

/**
 * A clock is corrected only if it is off by more than this. The value is larger than the error of an estimate
 * from records, and smaller than the age at which any timestamped record expires.
 */
const WRONG_MS = 90 * 24 * 3_600_000;
/** Clocks that differ by less than this agree well enough on whether a token has expired. */
const CLOSE_MS = 10 * 60_000;
const CACHED_MS = 1_000;
/** While this host's date is right, a median of many clocks is valid for this long for each of them. */
const CACHED_PER_HOST_MS = 100;
const REPORTS_MAX = 16_384;

export interface ClusterClockDeps {
  /** ms since 1970. */
  readonly wall: () => number;
  readonly owners: Pick<Owners, 'peers'>;
  readonly store: Pick<Store, 'log'>;
  readonly rights: Pick<MemberRights, 'isWorker'>;
}

export class ClusterClock {
  readonly #deps: ClusterClockDeps;
  /**
   * The wall clock of each host minus our monotonic clock, so that a step of our own wall clock changes
   * nothing.
   */
  readonly #reported = new Map<string, number>();
  #nowMs = 0;
  #cached = { atMs: -Infinity, wallMs: 0, errorMs: 0, validMs: 0 };

  constructor(deps: ClusterClockDeps) {
    this.#deps = deps;
  }

  /** Call with each input. */
  advance(now: number): void {
    this.#nowMs = now;
  }

  /** Another host has sent the time of its wall clock. */
  note(name: string, wallMs: number): void {
    const mayMoveMedian = this.#cached.errorMs !== 0 || Math.abs(wallMs - this.#cached.wallMs) > WRONG_MS;
    if (mayMoveMedian)
      this.#cached.validMs = this.#reported.has(name) ? Math.min(CACHED_MS, this.#cached.validMs) : 0;
    setNewest(this.#reported, name, wallMs - this.#nowMs, REPORTS_MAX);
  }

  /** ms since 1970. */
  read(): number {
    const wallMs = this.#deps.wall();
    const cached = this.#cached;
    if (this.#nowMs - cached.atMs >= cached.validMs || Math.abs(wallMs - cached.wallMs) >= cached.validMs) {
      const times = this.#peerTimes();
      const errorMs = this.#errorOf(wallMs, times);
      const validMs = Math.max(CACHED_MS, errorMs === 0 ? times.length * CACHED_PER_HOST_MS : 0);
      this.#cached = { atMs: this.#nowMs, wallMs, errorMs, validMs };
    }
    return wallMs - this.#cached.errorMs;
  }

  /**
   * Whether a host uses about the same date as `read`, from its own clock or because it corrects that by the
   * median.
   */
  isSharedBy(name: string): boolean {
    const ownMs = this.read();
    const apartMs = Math.abs((this.#timeOf(name) ?? ownMs) - ownMs);
    // Nothing shows that a host corrects its clock before it has sent its time.
    if (!this.#reported.has(name)) return apartMs <= WRONG_MS;
    const times = this.#peerTimes();
    const agreeing = times.filter((timeMs) => Math.abs(timeMs - ownMs) <= WRONG_MS);
    return apartMs < CLOSE_MS || (apartMs > WRONG_MS && 2 * agreeing.length >= times.length);
  }

  #peerTimes(): number[] {
    const { owners, rights } = this.#deps;
    return [...owners.peers()].flatMap((name) => (rights.isWorker(name) ? [] : (this.#timeOf(name) ?? [])));
  }

  #errorOf(wallMs: number, peerTimes: readonly number[]): number {
    const times = [wallMs, ...peerTimes].sort((a, b) => a - b);
    const medianMs = Math.min(Math.max(wallMs, times[(times.length - 1) >> 1]!), times[times.length >> 1]!);
    return Math.abs(wallMs - medianMs) > WRONG_MS ? wallMs - medianMs : 0;
  }

  /** For a host that has not sent its time, the time of its last record is the estimate. */
  #timeOf(name: string): number | undefined {
    const reported = this.#reported.get(name);
    if (reported !== undefined) return reported + this.#nowMs;
    let last = 0n;
    for (const { hlc } of this.#deps.store.log(0, name)?.records.values() ?? []) if (hlc > last) last = hlc;
    return last > 0n ? hlcMs(last) : undefined;
  }
}
