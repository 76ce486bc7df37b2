/**
 * Decides for each peer whether the kernel may send frames to it through the fast path's UDP port. The kernel does so only while
 * probes (frames.ts) return through that port. Otherwise the frames use the data port.
 *
 * A probe is as large as the largest frame for the peer, because the kernel has its own idea of the path MTU. Only peers with traffic
 * are probed, so an idle cluster sends nothing.
 *
 * A path fails after a number of unanswered probes, not after a time. A host that was not scheduled for some seconds has sent no
 * probes in that time, and so keeps its paths.
 */
import type { Rng } from '../env.ts';
import { probeRequest, probeToken } from './frames.ts';

/**
 * idle: there is no traffic. probing: no probe has returned yet. active: the kernel sends the peer's frames. blocked: probes do
 * not return.
 */
export const PROBE_STATES = ['idle', 'probing', 'active', 'blocked'] as const;
export type ProbeState = (typeof PROBE_STATES)[number];

export interface ProbeTarget {
  readonly ip: string;
  /** The largest Ethernet frame that the path to the peer carries. */
  readonly frameBytes: number;
}

export interface ProbeChange {
  readonly peer: string;
  readonly state: ProbeState;
  readonly before: ProbeState;
}

/**
 * With few peers, an active path fails within 2.5 s: one interval and five retries. TCP retransmits after 3 s, and next after 6 s.
 */
const INTERVAL_MS = 500;
const RETRY_MS = 400;
const TRIES = 5;
/** With many peers the interval grows, up to a limit at which a path still fails within 5 s. */
const PROBES_PER_SECOND = 400;
const INTERVAL_MAX_MS = 2_500;
/** The pause after an unanswered probe on a path that is not active. It doubles up to the limit. */
const BACKOFF_MS = 100;
const BACKOFF_MAX_MS = 5_000;
/** A path becomes idle after this time without traffic. */
const IDLE_MS = 30_000;

interface Path {
  readonly peer: string;
  target: ProbeTarget;
  state: ProbeState;
  /** The tokens of the latest probes since the last response. A late response to any of them counts. */
  tokens: number[];
  unanswered: number;
  dueMs: number;
  trafficMs: number;
}

export class FastPathProbes {
  readonly #rng: Rng;
  readonly #paths = new Map<string, Path>();
  /** The paths that are not idle. */
  readonly #busy = new Set<Path>();
  readonly #byToken = new Map<number, Path>();
  readonly #transmits: Uint8Array[] = [];
  readonly #changes: ProbeChange[] = [];

  constructor(rng: Rng) {
    this.#rng = rng;
  }

  /** Undefined for an unknown peer. */
  state(peer: string): ProbeState | undefined {
    return this.#paths.get(peer)?.state;
  }

  /** Adds or updates a peer. A new address or a larger size must be proven before the path is active again. */
  setPeer(now: number, peer: string, target: ProbeTarget): void {
    const path = this.#paths.get(peer);
    if (path === undefined) {
      this.#paths.set(peer, {
        peer,
        target,
        state: 'idle',
        tokens: [],
        unanswered: 0,
        dueMs: 0,
        trafficMs: 0,
      });
      return;
    }
    const before = path.target;
    if (target.ip === before.ip && target.frameBytes === before.frameBytes) return;
    path.target = target;
    if (path.state === 'idle') return;
    const isProven =
      path.state === 'active' && target.ip === before.ip && target.frameBytes < before.frameBytes;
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
  noteTraffic(now: number, peer: string): void {
    const path = this.#paths.get(peer);
    if (path === undefined) return;
    path.trafficMs = now;
    if (path.state !== 'idle') return;
    this.#busy.add(path);
    this.#restart(now, path, 'probing');
  }

  /** Discards all results. Call it when this host's address has changed. */
  restart(now: number): void {
    for (const path of this.#busy) this.#restart(now, path, 'probing');
  }

  /** Handles the start of the UDP payload of a response from the address `ip`. Returns false if it answers no current probe. */
  handleResponse(now: number, ip: string, payload: Uint8Array): boolean {
    const token = probeToken(payload);
    const path = token === undefined ? undefined : this.#byToken.get(token);
    if (path?.target.ip !== ip) return false;
    this.#forgetProbes(path);
    this.#setState(path, 'active');
    const spreadMs = (this.#busy.size * 1_000) / PROBES_PER_SECOND;
    path.dueMs = now + Math.min(Math.max(INTERVAL_MS, spreadMs), INTERVAL_MAX_MS);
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
      if (path.unanswered >= TRIES) this.#setState(path, 'blocked');
      this.#probe(now, path);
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

  #restart(now: number, path: Path, state: ProbeState): void {
    this.#forgetProbes(path);
    this.#setState(path, state);
    this.#probe(now, path);
  }

  #probe(now: number, path: Path): void {
    let token = this.#rng.u32();
    while (this.#byToken.has(token)) token = this.#rng.u32();
    this.#byToken.set(token, path);
    path.tokens.push(token);
    for (const old of path.tokens.splice(0, path.tokens.length - TRIES)) this.#byToken.delete(old);
    const backoffMs = Math.min(BACKOFF_MS * 2 ** path.unanswered, BACKOFF_MAX_MS);
    path.dueMs = now + (path.state === 'active' ? RETRY_MS : backoffMs);
    path.unanswered++;
    this.#transmits.push(probeRequest(path.target.ip, path.target.frameBytes, token));
  }

  #forgetProbes(path: Path): void {
    for (const token of path.tokens) this.#byToken.delete(token);
    path.tokens = [];
    path.unanswered = 0;
  }

  #setState(path: Path, state: ProbeState): void {
    if (path.state !== state) this.#changes.push({ peer: path.peer, state, before: path.state });
    path.state = state;
  }
}
