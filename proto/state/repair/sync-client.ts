/**
 * Starts anti-entropy: decides when to sync which scope with which peer.
 *
 * A new scope is synced at once, and then with a second peer when the first has finished. After that it is
 * synced periodically, less often in large clusters, and at once when a digest shows a difference. Each scope
 * has one exchange at a time. A busy or silent peer is replaced by another.
 */
import { backoffMs } from '../../backoff.ts';
import type { Rng } from '../../env.ts';
import type { SyncMessage } from '../wire/messages.ts';
import { SYNC_FLAG, encodeSync } from '../wire/messages.ts';
import type { Outbox } from '../sending/outbox.ts';
import { URGENCY } from '../sending/outbox.ts';
import type { Store } from '../log/store.ts';
import { SYNC_BUCKETS, SYNC_LINES_DIRECT, bucketSums, linesOf } from './sync-buckets.ts';
import type { Targets } from '../sending/targets.ts';

interface ScopeClock {
  /** How many of the two initial exchanges remain. */
  toJoin: number;
  dueMs: number;
  sentMs: number;
  /** A reason to sync occurred since the last exchange started. */
  isWanted: boolean;
  /** A peer whose digest differs. */
  hint: string | undefined;
  /** The exchanges in a row that got no answer. */
  silences: number;
  lastPeer: string | undefined;
  running: { id: number; peer: string; untilMs: number; hasSums: boolean } | undefined;
  readonly avoid: Map<string, number>;
}

const JOIN_ROUNDS = 2;
/** Limits the scopes that do their initial sync at the same time. */
const JOINING_MAX = 2;
const JOIN_TURN_MS = 50;
const ANSWER_MS = 2_000;
const ANSWER_PER_HOST_MS = 200;
const AVOID_SILENT_MS = 10_000;
/** The second peer is asked once the first has sent no data for this long. */
const QUIET_MS = 1_000;
const SPACING_MS = 1_000;
const NO_PEER_MS = 1_000;
/**
 * Equal roots replace at most this many exchanges in a row, because roots don't cover the logs of hidden
 * owners.
 */
const SKIPPED_MAX = 10;

export class SyncClient {
  readonly #store: Store;
  readonly #targets: Targets;
  readonly #outbox: Outbox;
  readonly #rng: Rng;
  readonly #intervalMs: number;
  readonly #clocks = new Map<number, ScopeClock>();
  #ids = 0;

  constructor(store: Store, targets: Targets, outbox: Outbox, rng: Rng, intervalMs: number) {
    this.#store = store;
    this.#targets = targets;
    this.#outbox = outbox;
    this.#rng = rng;
    this.#intervalMs = intervalMs;
  }

  /** Starts syncing a scope. */
  open(now: number, scope: number): void {
    if (this.#clocks.has(scope)) return;
    this.#clocks.set(scope, {
      toJoin: JOIN_ROUNDS,
      dueMs: now,
      sentMs: -Infinity,
      isWanted: false,
      hint: undefined,
      silences: 0,
      lastPeer: undefined,
      running: undefined,
      avoid: new Map(),
    });
  }

  close(scope: number): void {
    this.#clocks.delete(scope);
  }

  isJoining(scope: number): boolean {
    return (this.#clocks.get(scope)?.toJoin ?? 0) > 0;
  }

  /** A peer appeared: start if the scope was waiting for one. */
  kick(now: number, scope: number): void {
    const clock = this.#clocks.get(scope);
    if (clock !== undefined && clock.toJoin === JOIN_ROUNDS && clock.sentMs === -Infinity) clock.dueMs = now;
  }

  /** Syncs soon, because we seem to differ (from `peer`, if given). */
  trigger(now: number, scope: number, peer: string | undefined, delayMs = 0): void {
    const clock = this.#clocks.get(scope);
    if (clock === undefined) return;
    if (peer !== undefined) clock.hint = peer;
    clock.isWanted = true;
    clock.dueMs = Math.min(clock.dueMs, Math.max(now + delayMs, clock.sentMs + SPACING_MS));
  }

  /**
   * A peer has the same root. The periodic exchange would only confirm that, at the cost of two connections,
   * so it is skipped.
   */
  handleEqualRoot(now: number, scope: number): void {
    const clock = this.#clocks.get(scope);
    if (clock === undefined || clock.toJoin > 0 || clock.isWanted) return;
    const intervalMs = this.#interval(scope);
    if (now - clock.sentMs < SKIPPED_MAX * intervalMs) clock.dueMs = Math.max(clock.dueMs, now + intervalMs);
  }

  /** Requested data is arriving, so the sender has not finished. */
  handleDelta(now: number, scope: number): void {
    const clock = this.#clocks.get(scope);
    if (clock !== undefined && clock.toJoin > 0) clock.dueMs = Math.max(clock.dueMs, now + QUIET_MS);
  }

  handleAnswer(now: number, from: string, { id, scope, some }: SyncMessage): void {
    const clock = this.#clocks.get(scope);
    if (clock?.running?.id !== id || clock.running.peer !== from) return;
    if (some !== undefined && clock.running.hasSums) {
      // These groups differ: send our lines for them.
      clock.running = { ...clock.running, hasSums: false, untilMs: now + this.#waitMs(now, scope, clock) };
      const lines = linesOf(this.#store.logs(scope), some.of, some.buckets);
      this.#send(from, { id, scope, flags: SYNC_FLAG.some, lines, some });
      return;
    }
    clock.running = undefined;
    clock.lastPeer = from;
    clock.silences = 0;
    if (clock.toJoin > 0) clock.toJoin--;
    clock.dueMs = now + (clock.toJoin > 0 || clock.isWanted ? QUIET_MS : this.#interval(scope));
  }

  handleBusy(now: number, from: string, id: number, retryAfterMs: number): void {
    for (const clock of this.#clocks.values()) {
      if (clock.running?.id !== id || clock.running.peer !== from) continue;
      clock.running = undefined;
      clock.avoid.set(from, now + Math.min(retryAfterMs, this.#intervalMs));
      clock.dueMs = now;
    }
  }

  handleDeadline(now: number): void {
    for (const [scope, clock] of this.#clocks) {
      if (clock.running !== undefined && clock.running.untilMs <= now) {
        clock.avoid.set(clock.running.peer, now + AVOID_SILENT_MS);
        clock.silences++;
        clock.running = undefined;
        clock.dueMs = now;
      }
      if (clock.running === undefined && clock.dueMs <= now) this.#start(now, scope, clock);
    }
  }

  nextDeadline(): number {
    let next = Infinity;
    for (const { running, dueMs } of this.#clocks.values()) next = Math.min(next, running?.untilMs ?? dueMs);
    return next;
  }

  #start(now: number, scope: number, clock: ScopeClock): void {
    if (clock.toJoin > 0 && this.#joining() >= JOINING_MAX) {
      clock.dueMs = now + JOIN_TURN_MS;
      return;
    }
    const peer = this.#choose(now, scope, clock);
    if (peer === undefined) {
      clock.dueMs = now + NO_PEER_MS;
      return;
    }
    const id = ++this.#ids;
    const logs = [...this.#store.logs(scope)];
    const hasSums = logs.length > SYNC_LINES_DIRECT;
    clock.running = { id, peer, untilMs: now + this.#waitMs(now, scope, clock), hasSums };
    clock.sentMs = now;
    clock.hint = undefined;
    clock.isWanted = false;
    if (hasSums) {
      const sums = bucketSums(logs, SYNC_BUCKETS);
      this.#send(peer, { id, scope, flags: SYNC_FLAG.sums, lines: [], sums });
    } else this.#send(peer, { id, scope, flags: 0, lines: linesOf(logs) });
  }

  /** A slow peer still sends all that this host lacks, so the more hosts, the more a second request costs. */
  #waitMs(now: number, scope: number, { silences }: ScopeClock): number {
    const mostMs = Math.min(AVOID_SILENT_MS, this.#store.interestedAtMost(scope) * ANSWER_PER_HOST_MS);
    return Math.max(ANSWER_MS, backoffMs(ANSWER_MS, silences, mostMs)) + this.#targets.patienceMs(now);
  }

  #send(peer: string, sync: SyncMessage): void {
    this.#outbox.send(URGENCY.control, peer, encodeSync(sync), true);
  }

  #joining(): number {
    let joining = 0;
    for (const { toJoin, running } of this.#clocks.values())
      if (toJoin > 0 && running !== undefined) joining++;
    return joining;
  }

  #choose(now: number, scope: number, clock: ScopeClock): string | undefined {
    for (const [peer, untilMs] of clock.avoid) if (untilMs <= now) clock.avoid.delete(peer);
    const usable = this.#targets.peers(scope).filter((peer) => !clock.avoid.has(peer));
    if (clock.hint !== undefined && usable.includes(clock.hint)) return clock.hint;
    const others = usable.filter((peer) => peer !== clock.lastPeer);
    return this.#targets.sample(others.length > 0 ? others : usable, 1)[0];
  }

  /**
   * The interval grows with the logarithm of the cluster size above 32 peers, like that of memberlist's
   * push/pull. It varies by 20 %, so that hosts don't sync simultaneously.
   */
  #interval(scope: number): number {
    const n = this.#targets.peers(scope).length;
    const scale = n <= 32 ? 1 : 32 - Math.clz32(n - 1) - 5 + 1;
    return this.#intervalMs * scale * (0.8 + 0.4 * this.#rng.float());
  }
}
