/**
 * Decides for each peer whether the kernel may send frames to it through the fast path's UDP port. The kernel
 * does so only while probes (frames.ts) return through that port. Otherwise the frames use the data port.
 *
 * A probe is as large as the largest frame for the peer, because the kernel has its own idea of the path MTU.
 * Only peers with traffic are probed, so an idle cluster sends nothing. An active path gets full-size probes
 * at the pace of its traffic, and between them small checks, which only show that the port is open.
 *
 * A response is as large as its request, and a peer may be unable to send as much as it receives. If only a
 * small probe returns, a search finds the largest size that does, and the kernel sends frames up to that
 * size. Each round of the search sends several sizes, the largest first. The first response of a round thus
 * shows the largest size that passes, and the search needs no timeouts.
 *
 * A full queue also drops large probes and passes small ones. So each round ends with two probes of the size
 * found: a queue with room for both had room for one more byte. Only such rounds confirm a limit. While a
 * search makes no progress, the frames use the data port.
 *
 * A path fails after a number of unanswered probes, not after a time. A host that was not scheduled for some
 * seconds has sent no probes in that time, and so keeps its paths.
 */
import { backoffMs } from '../backoff.ts';
import type { Rng } from '../env.ts';
import { Pace } from '../pmtu/pace.ts';
import { SMALLEST_PROBE_BYTES, probeRequest, probeToken } from './frames.ts';

/**
 * idle: there is no traffic. probing: no size is proven yet. active: the kernel sends the peer's frames.
 * blocked: probes do not return.
 */
export const PROBE_STATES = ['idle', 'probing', 'active', 'blocked'] as const;
export type ProbeState = (typeof PROBE_STATES)[number];

export interface ProbeTarget {
  readonly ip: string;
  /** The largest Ethernet frame that the path to the peer carries. */
  readonly frameBytes: number;
}

/** Both states are `active` if only the limit of the path has changed. */
export interface ProbeChange {
  readonly peer: string;
  readonly state: ProbeState;
  readonly before: ProbeState;
}

/**
 * With few peers, an active path fails within 2.5 s: one interval and five retries. TCP retransmits after 3
 * s, and next after 6 s.
 */
const INTERVAL_MS = 500;
const RETRY_MS = 400;
const TRIES = 5;
/** With many peers the interval grows, up to a limit at which a path still fails within 5 s. */
const PROBES_PER_SECOND = 400;
const INTERVAL_MAX_MS = 2_500;
/** Traffic with longer gaps is sparse, like heartbeats, and its path has the longest interval. */
const SPARSE_MS = 700;
/** The longest interval of full-size probes. */
const FULL_SIZE_MAX_MS = 30_000;
/** The pause after an unanswered probe on a path that is not active. It doubles up to the limit. */
const BACKOFF_MS = 100;
const BACKOFF_MAX_MS = 5_000;
/**
 * After this many unanswered rounds, a path that is not active also gets a small probe. An active one gets it
 * with its last try.
 */
const DOUBTFUL_ROUNDS = 2;
/** The rounds that must confirm a limit. One is not enough, because a queue can drain within a round. */
const CONFIRMATIONS = 4;
/** The rounds of a search without progress after which the frames use the data port. */
const STALLED_ROUNDS = 2;
/** The interval in which a limited path is probed with a larger size. */
const WIDEN_MS = 5_000;
/** A path becomes idle after this time without traffic. */
const IDLE_MS = 30_000;

interface Path {
  readonly peer: string;
  target: ProbeTarget;
  state: ProbeState;
  /** Set while the path is active, but only for frames that are smaller than those of its target. */
  limitBytes: number | undefined;
  /** Set during a search: the largest size that has returned. */
  foundBytes: number | undefined;
  confirmations: number;
  widenMs: number;
  /** The tokens of the latest rounds that have decided nothing. A late response to any of them counts. */
  rounds: number[][];
  /** The rounds since the last response, and since the last one that has decided anything. */
  unanswered: number;
  undecided: number;
  dueMs: number;
  trafficMs: number;
  /** The last times of traffic that was not sparse, of a response, and of a full-size probe. */
  denseMs: number;
  answeredMs: number;
  fullSizeMs: number;
  readonly pace: Pace;
}

interface Request {
  readonly path: Path;
  readonly bytes: number;
  readonly isCheck: boolean;
  /** The requests of a round share this count of responses with the size that the search has found. */
  readonly round: { found: number };
}

export class FastPathProbes {
  readonly #rng: Rng;
  readonly #paths = new Map<string, Path>();
  /** The paths that are not idle. */
  readonly #busy = new Set<Path>();
  readonly #byToken = new Map<number, Request>();
  readonly #doubtful = new Set<string>();
  readonly #transmits: Uint8Array[] = [];
  readonly #changes: ProbeChange[] = [];

  constructor(rng: Rng) {
    this.#rng = rng;
  }

  /** Undefined for an unknown peer. */
  state(peer: string): ProbeState | undefined {
    return this.#paths.get(peer)?.state;
  }

  /**
   * The largest frame that the kernel may send on an active path. Undefined if that is the size of the peer's
   * target.
   */
  limitBytes(peer: string): number | undefined {
    return this.#paths.get(peer)?.limitBytes;
  }

  /**
   * Adds or updates a peer. A new address or a larger size must be proven before the path is active again.
   */
  setPeer(now: number, peer: string, target: ProbeTarget): void {
    const path = this.#paths.get(peer);
    if (path === undefined) {
      this.#paths.set(peer, {
        peer,
        target,
        state: 'idle',
        limitBytes: undefined,
        foundBytes: undefined,
        confirmations: 0,
        widenMs: 0,
        rounds: [],
        unanswered: 0,
        undecided: 0,
        dueMs: 0,
        trafficMs: 0,
        denseMs: -Infinity,
        answeredMs: 0,
        fullSizeMs: 0,
        pace: new Pace(),
      });
      return;
    }
    const before = path.target;
    if (target.ip === before.ip && target.frameBytes === before.frameBytes) return;
    path.target = target;
    if (path.state === 'idle') return;
    const staysWithinProof = path.limitBytes !== undefined || target.frameBytes < before.frameBytes;
    const isProven = path.state === 'active' && target.ip === before.ip && staysWithinProof;
    this.#restart(now, path, isProven ? 'active' : 'probing');
  }

  /** Reports no change for the peer. */
  removePeer(peer: string): void {
    const path = this.#paths.get(peer);
    if (path === undefined) return;
    this.#forgetProbes(path);
    this.#busy.delete(path);
    this.#paths.delete(peer);
  }

  /** Call when frames were sent to the peer. The first call after an idle period sends a probe at once. */
  noteTraffic(now: number, peer: string, bytes: number): void {
    const path = this.#paths.get(peer);
    if (path === undefined) return;
    if (now - path.trafficMs < SPARSE_MS) path.denseMs = now;
    path.trafficMs = now;
    path.pace.noteTraffic(now, bytes);

    if (path.state === 'active' && path.undecided === 0) path.dueMs = this.#nextProbeMs(path);
    if (path.state !== 'idle') return;
    this.#busy.add(path);
    this.#restart(now, path, 'probing');
  }

  /** Discards all results. Call it when this host's address has changed. */
  restart(now: number): void {
    for (const path of this.#busy) this.#restart(now, path, 'probing');
  }

  /**
   * Handles the start of the UDP payload of a response from the address `ip`. Returns false if it answers no
   * current probe.
   */
  handleResponse(now: number, ip: string, payload: Uint8Array): boolean {
    const token = probeToken(payload);
    const probe = token === undefined ? undefined : this.#byToken.get(token);
    if (probe?.path.target.ip !== ip) return false;
    this.#byToken.delete(token!);

    const { path, bytes, isCheck, round } = probe;
    path.unanswered = 0;
    const isKnownLimit = path.foundBytes === undefined && bytes === path.limitBytes;
    if (isCheck || isKnownLimit || bytes === path.target.frameBytes) this.#settle(now, probe);
    else if (bytes === path.foundBytes) this.#confirm(now, probe);
    else if (round.found === 0 || bytes > path.foundBytes!) this.#search(now, probe, 0);
    return true;
  }

  handleDeadline(now: number): void {
    for (const path of this.#busy) {
      if (now < path.dueMs) continue;
      if (now - path.trafficMs >= IDLE_MS) {
        this.#forgetProbes(path);
        this.#busy.delete(path);
        this.#setState(path, 'idle');
        continue;
      }
      if (path.unanswered >= DOUBTFUL_ROUNDS) this.#doubtful.add(path.peer);
      if (path.unanswered >= TRIES) {
        path.foundBytes = undefined;
        this.#setState(path, 'blocked');
      } else if (path.foundBytes !== undefined && path.undecided >= STALLED_ROUNDS) {
        this.#setState(path, 'probing');
      }
      const isCheck = path.state === 'active' && path.undecided === 0 && now < fullSizeDueMs(path);
      this.#probe(now, path, isCheck);
    }
  }

  nextDeadline(): number {
    let deadline = Infinity;
    for (const { dueMs } of this.#busy) deadline = Math.min(deadline, dueMs);
    return deadline;
  }

  /** The next request to send. The frame contains its destination. */
  pollTransmit(): Uint8Array | undefined {
    return this.#transmits.shift();
  }

  pollChange(): ProbeChange | undefined {
    return this.#changes.shift();
  }

  /**
   * The peers whose probes have gone unanswered again since the last call. A peer is listed several times
   * before it is blocked.
   */
  takeDoubtful(): string[] {
    const peers = [...this.#doubtful];
    this.#doubtful.clear();
    return peers;
  }

  #settle(now: number, { path, bytes, isCheck }: Request): void {
    this.#forgetProbes(path);
    if (!isCheck) this.#setState(path, 'active', bytes);
    path.answeredMs = now;
    path.dueMs = this.#nextProbeMs(path);
  }

  /** Sends the next round of a search, from the size of this answered request. */
  #search(now: number, { path, bytes }: Request, confirmations: number): void {
    this.#forgetProbes(path);
    path.foundBytes = bytes;
    path.confirmations = confirmations;
    this.#probe(now, path);
  }

  #confirm(now: number, request: Request): void {
    request.round.found++;
    if (request.round.found < 2) return;

    const confirmations = request.path.confirmations + 1;
    if (confirmations < CONFIRMATIONS) this.#search(now, request, confirmations);
    else this.#settle(now, request);
  }

  #restart(now: number, path: Path, state: ProbeState): void {
    this.#forgetProbes(path);
    this.#setState(path, state, state === 'active' ? path.limitBytes : undefined);
    this.#probe(now, path);
  }

  /** When an active path is probed again after a response. */
  #nextProbeMs(path: Path): number {
    const { answeredMs, denseMs } = path;
    const spreadMs = (this.#busy.size * 1_000) / PROBES_PER_SECOND;
    const earliestMs = answeredMs + Math.max(INTERVAL_MS, spreadMs);
    const isDense = answeredMs - denseMs < INTERVAL_MAX_MS;
    const wantedMs = isDense ? earliestMs : Math.max(earliestMs, fullSizeDueMs(path));
    return Math.min(wantedMs, answeredMs + INTERVAL_MAX_MS);
  }

  #probe(now: number, path: Path, isCheck = false): void {
    const isWidening = !isCheck && now >= path.widenMs;
    if (isWidening) path.widenMs = now + WIDEN_MS;
    if (!isCheck) {
      path.fullSizeMs = now;
      path.pace.noteProbe();
    }

    const sizes = isCheck ? [SMALLEST_PROBE_BYTES] : sizesOf(path, isWidening);
    const round = { found: 0 };
    path.rounds.push(sizes.map((bytes) => this.#send({ path, bytes, isCheck, round })));
    for (const old of path.rounds.splice(0, path.rounds.length - TRIES).flat()) this.#byToken.delete(old);
    const pauseMs = backoffMs(BACKOFF_MS, path.undecided, BACKOFF_MAX_MS);
    path.dueMs = now + (path.state === 'active' ? RETRY_MS : pauseMs);
    path.unanswered++;
    path.undecided++;
  }

  /** Returns the probe's token. */
  #send(request: Request): number {
    let token = this.#rng.u32();
    while (this.#byToken.has(token)) token = this.#rng.u32();
    this.#byToken.set(token, request);
    this.#transmits.push(probeRequest(request.path.target.ip, request.bytes, token));
    return token;
  }

  #forgetProbes(path: Path): void {
    for (const token of path.rounds.flat()) this.#byToken.delete(token);
    path.rounds = [];
    path.foundBytes = undefined;
    path.unanswered = 0;
    path.undecided = 0;
  }

  #setState(path: Path, state: ProbeState, provenBytes = Infinity): void {
    const limitBytes = provenBytes < path.target.frameBytes ? provenBytes : undefined;
    if (path.state !== state || path.limitBytes !== limitBytes)
      this.#changes.push({ peer: path.peer, state, before: path.state });
    path.state = state;
    path.limitBytes = limitBytes;
  }
}

/** A probe costs twice its size, because the response is as large. */
function fullSizeDueMs({ fullSizeMs, pace, target }: Path): number {
  return fullSizeMs + Math.min(pace.intervalMs(2 * target.frameBytes), FULL_SIZE_MAX_MS);
}

/** The sizes of the next round of probes, the largest first. */
function sizesOf({ target, state, limitBytes, foundBytes, unanswered }: Path, isWidening: boolean): number[] {
  if (foundBytes !== undefined) {
    const sizes = [foundBytes, foundBytes];
    for (let step = 1; foundBytes + step < target.frameBytes; step *= 2) sizes.unshift(foundBytes + step);
    if (unanswered >= TRIES - 1) sizes.push(SMALLEST_PROBE_BYTES);
    return [target.frameBytes, ...sizes];
  }
  const sizes = [limitBytes ?? target.frameBytes];
  if (limitBytes !== undefined && isWidening) sizes.unshift(limitBytes + 1);
  if (unanswered >= (state === 'active' ? TRIES - 1 : DOUBTFUL_ROUNDS)) sizes.push(SMALLEST_PROBE_BYTES);
  return sizes;
}
