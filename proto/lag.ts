/**
 * Estimates how long a message currently waits until this host handles it, decides whether the host is
 * cautious, and has all waits that follow from both. The lag is 0 on a healthy host. All protocols of a host
 * share one `Lag`.
 *
 * A host that is short of CPU runs its timers late, and before it reads the responses that wait in its
 * sockets. Its peers often share the shortage. So time-outs grow by the lag for each hop of a message.
 */

/** Shorter delays are normal, and every time-out allows for them. */
const MIN_MS = 50;
/** The limit ensures that a host that is always late still detects failures. */
const MAX_MS = 4000;
/** A longer delay is a pause, as of a suspended machine, and predicts no further delays. */
export const PAUSE_MS = 20_000;
/** A delay fades within this multiple of its length. */
const FADE = 10;
/** From this many members on, a change of the cluster can keep a slow host busy for minutes. */
const MANY_MEMBERS = 32;
/**
 * Delays add up, and a share of the punctual time between them is subtracted. A sum of `sumMs` shows a
 * shortage. One delay counts for at most `eachMaxMs`, so that takes at least three.
 */
const SHORTAGE = { sumMs: 1_000, eachMaxMs: 400, forgivenShare: 0.06 };
/** A starved host is punctual while idle. So for this long after a shortage, one delay makes it late. */
const RELAPSE_MS = 600_000;
/** The least delay that counts by itself. */
const NOTABLE_MS = 200;
/** A host counts as delayed or late for this long after the last sign of it. */
const REMEMBERED_MS = 60_000;
/** With a longer lag, a connection from another host can time out. */
const SLOW_ACCEPT_LAG_MS = 300;
/** With a longer lag, a probe takes so long that the outage which it has met may be over. */
const SLOW_PROBE_LAG_MS = 500;

interface Wait {
  /** Every host adds this multiple of its lag, up to `maxMs`. */
  readonly lags?: number;
  readonly maxMs?: number;
  /** A cautious host multiplies the usual wait by the factor, and adds the time and the lags. */
  readonly cautious?: { readonly factor?: number; readonly ms?: number; readonly lags?: number };
  /** A cautious host handles these time-outs together, at this interval. */
  readonly stepMs?: number;
}

export const WAITS = {
  /** Probes are the largest part of an idle host's work, so a cautious host sends fewer. */
  probeInterval: { cautious: { factor: 3 } },
  ack: { lags: 2 },
  indirectAck: { lags: 4 },
  suspectAck: { lags: 8 },
  /** See `lastPingMs`. */
  lastAck: { cautious: { ms: 20_000 } },
  lastAckOfSlowPeer: { cautious: { ms: 180_000 } },

  /** The response to a push/pull, or to a request of the replicated state. */
  response: { cautious: { ms: 3_000, lags: 2 } },
  /** A host that is short of CPU needs minutes for the records of a large cluster. */
  firstSync: { cautious: { ms: 300_000 } },
  /** A conversation takes eight turns of two event loops. */
  enrolmentStream: { cautious: { ms: 80_000 } },
  /**
   * If the hosts cannot fetch the first new gossip key after a revocation in time, each creates its own and
   * deletes the common one, which splits the cluster.
   */
  newKey: { cautious: { factor: 15 } },
  replacedKey: { cautious: { factor: 3 } },

  /** Each message waits for the packet thread and for the main thread of its receiver. */
  handshake: { lags: 4 },
  uplink: { lags: 8 },
  /** A late peer may not know this host yet. */
  echo: { lags: 16 },

  /** Without the common step, two slow hosts keep starting each other's search for a relay. */
  probeTimers: { lags: 2, maxMs: 500, stepMs: 1_000 },
  /** A late response still counts, and a path must fail before TCP's retransmission after 3 s. */
  fastPathTimers: { lags: 2, maxMs: 20, stepMs: 1_000 },
  /** Traffic waits for a session, so these timers have no step. */
  sessionTimers: { lags: 2, maxMs: 500 },
} as const satisfies Record<string, Wait>;

export type WaitName = keyof typeof WAITS;

export class Lag {
  /** The size of the member table, which includes this host. Membership keeps it up to date. */
  members = 1;
  #endMs = -Infinity;
  /** The sum of the delays, and the time up to which they are counted. */
  #sumMs = 0;
  #countedMs = -Infinity;
  /** The times of the last notable delay, shortage and sign of lateness. */
  #delayedMs = -Infinity;
  #shortageMs = -Infinity;
  #lateMs = -Infinity;

  get isLargeCluster(): boolean {
    return this.members >= MANY_MEMBERS;
  }

  note(now: number, delayMs: number): void {
    if (delayMs < MIN_MS || delayMs > PAUSE_MS) return;
    this.#addToSum(now, delayMs);

    const isShortage = this.#sumMs >= SHORTAGE.sumMs;
    const isNotable = delayMs >= NOTABLE_MS;
    const isRelapse = isNotable && now - this.#shortageMs < RELAPSE_MS;
    if (isNotable) this.#delayedMs = now;
    if (isShortage) this.#shortageMs = now;
    if (isShortage || isRelapse) this.#lateMs = now;

    // One long stall predicts little, so the limit of the lag grows with the evidence of a shortage.
    const evidence = this.isLate(now) ? 1 : this.#sumMs / SHORTAGE.sumMs;
    this.#endMs = Math.max(this.#endMs, now + FADE * Math.min(delayMs, evidence * MAX_MS));
  }

  /** Many timers notice the same stall, so only the time since the previous call counts. */
  #addToSum(now: number, delayMs: number): void {
    const elapsedMs = now - this.#countedMs;
    const stalledMs = Math.min(delayMs, elapsedMs);
    const forgivenMs = SHORTAGE.forgivenShare * (elapsedMs - stalledMs);
    const keptMs = Math.max(0, this.#sumMs - forgivenMs);

    this.#sumMs = Math.min(keptMs + Math.min(stalledMs, SHORTAGE.eachMaxMs), SHORTAGE.sumMs);
    this.#countedMs = now;
  }

  ms(now: number): number {
    return Math.max(0, this.#endMs - now) / FADE;
  }

  mayMissConnections(now: number): boolean {
    return this.ms(now) > SLOW_ACCEPT_LAG_MS;
  }

  /** Whether this host's own delays can explain that a request gets no response within a second or two. */
  mayMissResponses(now: number): boolean {
    return this.isLate(now) || this.ms(now) > SLOW_PROBE_LAG_MS;
  }

  /** One delay is a reason to postpone a warning, but not an accusation. */
  wasDelayed(now: number): boolean {
    return now - this.#delayedMs < REMEMBERED_MS;
  }

  /** The time since the last sign of lasting lateness. */
  punctualForMs(now: number): number {
    return now - this.#lateMs;
  }

  /** Whether the lateness of this host is lasting, in a cluster of any size. */
  isLate(now: number): boolean {
    return this.punctualForMs(now) < REMEMBERED_MS;
  }

  /**
   * Whether this host should leave accusations to the punctual members. If none is punctual, the busiest
   * host of a large cluster is far later than this one.
   */
  isCautious(now: number): boolean {
    return this.isLargeCluster && this.isLate(now);
  }

  /** How long this host waits where a punctual one waits `usualMs`. */
  waitMs(now: number, name: WaitName, usualMs = 0): number {
    const { lags = 0, maxMs = Infinity, cautious }: Wait = WAITS[name];
    const lagMs = this.ms(now);
    const waitMs = usualMs + Math.min(lags * lagMs, maxMs);
    if (cautious === undefined || !this.isCautious(now)) return waitMs;

    const { factor = 1, ms = 0, lags: moreLags = 0 } = cautious;
    return factor * waitMs + ms + moreLags * lagMs;
  }

  /** When this host handles a time-out. A cautious host postpones it by at least half a step. */
  deadline(now: number, name: WaitName, dueMs: number): number {
    const { stepMs }: Wait = WAITS[name];
    if (stepMs === undefined || !this.isCautious(now)) return dueMs;

    return Math.ceil(dueMs / stepMs + 0.5) * stepMs;
  }

  /**
   * How long the ack of one more ping may take after a failed probe, before this host accuses the peer.
   * `isPeerRunning`: its daemon is slow or frozen, but has not crashed.
   */
  lastPingMs(now: number, isPeerRunning: boolean): number {
    if (this.isCautious(now)) {
      const mayBeSlow = isPeerRunning || this.ms(now) > MAX_MS / 2;
      return this.waitMs(now, mayBeSlow ? 'lastAckOfSlowPeer' : 'lastAck');
    }

    if (isPeerRunning && this.isLargeCluster) return WAITS.lastAck.cautious.ms;
    return this.ms(now) > SLOW_PROBE_LAG_MS ? this.waitMs(now, 'ack') : 0;
  }
}
