import { backoffMs } from '../backoff.ts';
import type { Address } from '../env.ts';
import { isStandIn } from '../stand-in.ts';
import type { Timer } from '../swim/timer-heap.ts';
import { jittered } from './context.ts';
import type { TunnelContext } from './context.ts';
import { COOKIE_LIFETIME_MS, openCookieReply } from './cookie.ts';
import { label } from './crypto.ts';
import { forgetHandshake, startHandshake } from './handshake.ts';
import type { PendingHandshake } from './handshake.ts';
import type { TunnelPeer, TunnelProblem, TunnelStatus, TunnelTransmit } from './interface.ts';
import { responseNoise, senderIndexOf, settledVersion } from './messages.ts';
import type { Handshake } from './noise.ts';
import { PeerSessions } from './peer-sessions.ts';
import { Secret } from './secret.ts';
import type { Session } from './session.ts';

/**
 * The tunnel to one peer: decides when to start, repeat or abandon a handshake, and handles its result.
 *
 * Attempts are repeated forever with growing pauses, each time with the next psk, so that two hosts find the
 * one that they share. If both sides start at once, the higher static key wins and ignores the other's
 * initiation, but only for a short time and twice at most, because its own may have been lost.
 *
 * A stale initiation is a replay, or the peer has restarted with an earlier date. It is never accepted. This
 * host checks its session instead, and starts the handshake itself if the session is silent. The timestamp of
 * that initiation tells the peer where to continue.
 */
const START_WITHIN_MS = 20;
const YIELD_MS = 3_000;
const TIE_MS = 1_000;
const TIES_MAX = 2;
/** A younger initiation is repeated instead of replaced, so that replays cannot keep cancelling it. */
const REPEAT_WITHIN_MS = 4_000;
const NOT_NOW_MS = 100;
/** Further first attempts pause once, which reveals a lag. A late host lets them wait for their turn. */
const STARTING_MAX = 8;
/**
 * A restarted host gets an initiation from each of its peers, and a repetition voids the response that is
 * under way. So the first pause allows this much for each peer.
 */
const ANSWER_PER_PEER_MS = 40;
const ANSWER_MAX_MS = 4_000;
const AFTER_COOKIE_MS = 10;
const LOST_PSK_WITHIN_MS = 5_000;
const ATTEMPTS_BEFORE_COMPLAINT = 3;
/** When to rekey, as shares of the interval. The responder does it only if the initiator failed. */
const REKEY_INITIATOR = { from: 0.85, to: 0.93 } as const;
const REKEY_RESPONDER = { from: 0.95, to: 1 } as const;
const CONTROL_LABEL = label('overlayd tunnel keepalive v1');

export class PeerTunnel {
  readonly name: string;
  readonly staticKey: Uint8Array;
  readonly sessions: PeerSessions;
  /** See TunnelPeer. */
  keepsMapping: boolean;
  readonly #context: TunnelContext<PeerTunnel>;
  /**
   * The shared secret of both static keys. Stored, because computing it is half of the cost of a handshake.
   */
  #staticShared: Secret | undefined;
  #addr: Address;
  #pending: PendingHandshake | undefined;
  #attempt: Timer | undefined;
  #attempts = 0;
  #ties = 0;
  #hasPaused = false;
  #established = 0;
  #receivedTimestamp = -1;
  #sentTimestamp = -1;
  /** The peer's latest initiation was older than one before it. */
  #isPeerBehind = false;
  #cookie: { readonly bytes: Uint8Array; readonly untilMs: number } | undefined;
  #problem: TunnelProblem | undefined;

  constructor(
    context: TunnelContext<PeerTunnel>,
    name: string,
    { staticKey, addr, keepsMapping = false }: TunnelPeer,
  ) {
    this.keepsMapping = keepsMapping;
    this.#context = context;
    this.name = name;
    this.staticKey = staticKey.slice();
    this.#addr = addr;
    this.sessions = new PeerSessions(context, this, {
      onEstablished: (session) => this.#onEstablished(session),
      onNeed: (now) => this.#onNeed(now),
      onReceived: () => this.#onReceived(),
    });
  }

  get addr(): Address {
    return this.#addr;
  }

  set problem(problem: TunnelProblem) {
    const { current } = this.sessions;
    if (current === undefined || current.isRekeyDue) this.#problem = problem;
  }

  /** Starts a handshake. Call again when keys or the address have changed. */
  start(now: number): void {
    this.#attempts = 0;
    this.#schedule(now, this.#context.rng.float() * START_WITHIN_MS);
  }

  move(now: number, addr: Address): void {
    this.#addr = addr;
    // Cookies are bound to our address as the peer sees it, which may have changed too.
    this.#cookie = undefined;
    if (this.sessions.current === undefined || this.#pending !== undefined) this.start(now);
    else this.sessions.suspect(now);
  }

  /** The static secret shared with this peer; undefined when its key is invalid. */
  staticShared(): Uint8Array | undefined {
    if (this.#staticShared === undefined) {
      const shared = this.#context.crypto.x25519(this.#context.staticKeys.secretKey, this.staticKey);
      if (shared === undefined) return undefined;
      this.#staticShared = new Secret(shared);
    }
    return this.#staticShared.reveal();
  }

  /** Applies changed cluster keys. A session based on a deleted key is replaced soon. */
  handlePsks(now: number): void {
    const ids = new Set(this.#context.psks().map(({ id }) => id));
    const { current } = this.sessions;
    if (current === undefined || current.isRekeyDue) this.start(now);
    else if (!ids.has(current.pskId)) {
      current.isRekeyDue = true;
      this.#schedule(now, this.#context.rng.float() * LOST_PSK_WITHIN_MS);
    }
  }

  /** Applies a changed interval to the session in use, unless it is being replaced. */
  handleRekeyInterval(): void {
    const { current } = this.sessions;
    if (current !== undefined && !current.isRekeyDue && this.#pending === undefined) this.#armRekey(current);
  }

  /**
   * Where to answer a message from this source. It is the announced address, whatever the source port was,
   * unless that is a stand-in.
   */
  replyTo(from: Address): Omit<TunnelTransmit, 'bytes'> {
    return isStandIn(this.#addr.ip) && !isStandIn(from.ip) ? { to: from, isReply: true } : { to: this.#addr };
  }

  /**
   * While one side may be refusing the other, the timestamp exceeds the peer's, as in a Lamport clock. At
   * other times it does not, so that a wrong date does not spread.
   */
  nextTimestamp(now: number): number {
    const peers = this.#isPeerBehind || this.#isUnanswered ? this.#receivedTimestamp : -1;
    this.#sentTimestamp = Math.max(this.#context.nextTimestamp(now), this.#sentTimestamp + 1, peers + 1);
    return this.#sentTimestamp;
  }

  /** Whether to answer an authentic initiation with this timestamp. */
  admitInitiation(now: number, timestamp: number, from: Address): 'answer' | 'stale-timestamp' | 'tie-break' {
    this.#isPeerBehind = timestamp < this.#receivedTimestamp;
    if (timestamp <= this.#receivedTimestamp) {
      this.#handleStale(now, from);
      return 'stale-timestamp';
    }
    this.#receivedTimestamp = timestamp;
    const pending = this.#pending;
    if (pending !== undefined && this.#isWinnerOfTie(now, pending)) {
      this.#ties += 1;
      // A peer that was starting has dropped our initiation. A peer that has received it ignores this copy.
      this.#send(pending, from);
      return 'tie-break';
    }
    return 'answer';
  }

  /** We answered an initiation with the last message of `handshake`. */
  handleAnswered(
    now: number,
    handshake: Handshake,
    localIndex: number,
    remoteIndex: number,
    pskId: number,
    version: number,
  ): void {
    this.#dropPending();
    this.#addSession(now, 'responder', handshake, localIndex, remoteIndex, pskId, version);
    if (this.sessions.current === undefined || this.sessions.current.isRekeyDue || this.sessions.isSilent)
      this.#retryAfter(now, jittered(this.#context.rng, YIELD_MS));
  }

  /** Returns the reason if it is not a valid response to our initiation. */
  handleResponse(now: number, localIndex: number, bytes: Uint8Array): string | undefined {
    const pending = this.#pending;
    if (pending?.localIndex !== localIndex) return 'unknown-index';
    const payload = pending.handshake.read(responseNoise(bytes));
    if (payload?.length !== 8) {
      this.#giveUpPending();
      return 'response';
    }
    const version = settledVersion(payload);
    const { min, max } = this.#context.versions;
    if (version === undefined || version < min || version > max) {
      this.problem = 'no common version';
      this.#dropPending();
      this.#schedule(now, jittered(this.#context.rng, this.#context.timing.retryMaxMs));
      return 'version';
    }
    this.#pending = undefined;
    this.#context.starting.delete(this);
    const remoteIndex = senderIndexOf(payload);
    this.#addSession(now, 'initiator', pending.handshake, localIndex, remoteIndex, pending.pskId, version);
    forgetHandshake(pending);
    return undefined;
  }

  handleCookie(now: number, localIndex: number, bytes: Uint8Array): string | undefined {
    const pending = this.#pending;
    // Accept one cookie for each initiation, because each one makes us send again.
    if (pending?.localIndex !== localIndex || pending.hasCookie) return 'unknown-index';
    const { crypto, rng } = this.#context;
    const cookie = openCookieReply(crypto, pending.macKeys, bytes, pending.mac1);
    if (cookie === undefined) return 'cookie';
    pending.hasCookie = true;
    this.#cookie = { bytes: cookie, untilMs: now + COOKIE_LIFETIME_MS };
    // The psk was right, so the next attempt uses it again. `start` may have reset the count meanwhile.
    this.#attempts = Math.max(0, this.#attempts - 1);
    this.#schedule(now, jittered(rng, AFTER_COOKIE_MS));
    return undefined;
  }

  /** The key for mac1 in a response to our initiation. */
  responseMacKey(localIndex: number): Uint8Array | undefined {
    return this.#pending?.localIndex === localIndex ? this.#pending.ownMacKeys.mac1.reveal() : undefined;
  }

  noteSent(now: number, session: Session, counter: number): void {
    const { rekeyAfterMessages, rejectAfterMessages } = this.#context.timing;
    if (counter >= rejectAfterMessages) {
      this.#context.counters.add('session:used-up');
      this.sessions.end(now, session);
    } else if (counter >= rekeyAfterMessages && session === this.sessions.current && !session.isRekeyDue) {
      session.isRekeyDue = true;
      // Both directions usually have similar traffic. The responder waits, so that the initiator is first.
      this.#schedule(now, session.role === 'initiator' ? 0 : jittered(this.#context.rng, YIELD_MS));
    }
    this.sessions.sent(now, session, counter);
  }

  status(now: number): TunnelStatus {
    const { current, isSilent } = this.sessions;
    const standing = isSilent ? 'silent' : 'established';
    const missing = this.#context.psks().length === 0 ? 'idle' : 'handshake';
    return {
      peer: this.name,
      state: current === undefined ? missing : standing,
      ageMs: current === undefined ? undefined : now - current.createdMs,
      rekeys: Math.max(0, this.#established - 1),
      version: current?.version,
      lastError: this.#problem,
    };
  }

  destroy(): void {
    this.#attempt?.cancel();
    this.#dropPending();
    this.sessions.destroy();
    this.#staticShared?.destroy();
  }

  get #isUnanswered(): boolean {
    return this.#attempts >= ATTEMPTS_BEFORE_COMPLAINT;
  }

  /**
   * A peer behind a router may be reachable only at the source of its initiation. The source gets one message
   * of the same size, and only the peer's response to that message moves the mapping.
   */
  #handleStale(now: number, from: Address): void {
    const pending = this.#pending;
    if (pending === undefined) this.sessions.suspect(now);
    else if (now - pending.sentMs < REPEAT_WITHIN_MS && this.#sentTimestamp > this.#receivedTimestamp)
      this.#send(pending, from);
    else if (this.#isPeerBehind) this.#begin(now, from);
  }

  /** `from` is the source of the initiation that this one answers. */
  #send({ message }: PendingHandshake, from: Address = this.#addr): void {
    this.#context.counters.add('out:initiation');
    this.#context.transmit({ ...this.replyTo(from), bytes: message, isRepeated: this.#attempts > 1 });
  }

  #onEstablished(session: Session): void {
    this.#dropPending();
    this.#established += 1;
    this.#attempts = 0;
    this.#ties = 0;
    this.#problem = undefined;
    this.#context.counters.add(this.#established === 1 ? 'session:first' : 'session:rekey');
    this.#armRekey(session);
  }

  #armRekey(session: Session): void {
    const { from, to } = session.role === 'initiator' ? REKEY_INITIATOR : REKEY_RESPONDER;
    const { timing, rng } = this.#context;
    const ageMs = timing.rekeyIntervalMs * (from + (to - from) * rng.float());
    this.#attempt?.cancel();
    this.#attempt = this.#context.timers.at(session.createdMs + ageMs, (later) => {
      session.isRekeyDue = true;
      this.#begin(later);
    });
  }

  #onNeed(now: number): void {
    const { current } = this.sessions;
    if (current === undefined) this.#problem ??= 'no answer';
    if (this.#pending === undefined && (current === undefined || !current.isRekeyDue)) {
      if (current !== undefined) current.isRekeyDue = true;
      this.start(now);
    }
  }

  #onReceived(): void {
    if (this.#problem === 'no answer') this.#problem = undefined;
  }

  #begin(now: number, from?: Address): void {
    this.#dropPending();
    const { psks, initiations, timing, rng, counters, starting, delayMs, peerCount } = this.#context;
    if (this.#context.isStandby() && this.sessions.isPrepared) {
      this.#schedule(now, timing.retryFirstMs);
      return;
    }
    const all = psks();
    if (all.length === 0) {
      this.#problem = 'no cluster key';
      this.#schedule(now, timing.retryMaxMs);
      return;
    }
    const isCrowded = this.#attempts === 0 && starting.size >= STARTING_MAX;
    this.#hasPaused = (isCrowded && (!this.#hasPaused || delayMs(now) > 0)) || !initiations.take(now, 1);
    if (this.#hasPaused) {
      this.#schedule(now, jittered(rng, NOT_NOW_MS + delayMs(now)));
      return;
    }
    const psk = all[this.#attempts % all.length]!;
    const cookie = this.#cookie !== undefined && this.#cookie.untilMs > now ? this.#cookie.bytes : undefined;
    const pending = startHandshake(this.#context, this, psk, now, cookie);
    if (typeof pending === 'string') {
      this.#problem = pending === 'unusable' ? 'unusable identity' : this.#problem;
      counters.add(`handshake:${pending}`);
      this.#schedule(now, jittered(rng, timing.retryMaxMs));
      return;
    }
    this.#pending = pending;
    if (this.#attempts === 0) starting.add(this);
    this.#attempts += 1;
    if (this.#attempts > ATTEMPTS_BEFORE_COMPLAINT * all.length) this.#problem ??= 'no answer';
    // Try all psks before increasing the pause.
    const round = Math.ceil(this.#attempts / all.length) - 1;
    const mostMs = this.keepsMapping ? timing.keepMappingMs : timing.retryMaxMs;
    const wait = backoffMs(timing.retryFirstMs, round, mostMs);
    this.#send(pending, from);
    this.#retryAfter(
      now,
      jittered(rng, Math.max(wait, Math.min(ANSWER_MAX_MS, peerCount() * ANSWER_PER_PEER_MS))),
    );
  }

  /** A late host waits longer, because the peer's message may still be unread. */
  #retryAfter(now: number, ms: number): void {
    const { timers, delayMs } = this.#context;
    this.#attempt?.cancel();
    this.#attempt = timers.at(now + ms, (later) => this.#schedule(later, delayMs(later)));
  }

  #schedule(now: number, ms: number): void {
    this.#attempt?.cancel();
    this.#attempt = this.#context.timers.at(now + ms, (later) => this.#begin(later));
  }

  #addSession(
    now: number,
    role: 'initiator' | 'responder',
    handshake: Handshake,
    localIndex: number,
    remoteIndex: number,
    pskId: number,
    version: number,
  ): void {
    const [data, control] = [handshake.split(), handshake.split(CONTROL_LABEL)];
    handshake.destroy();
    this.sessions.add(now, { localIndex, remoteIndex, role, pskId, version, createdMs: now, data, control });
  }

  #isWinnerOfTie(now: number, pending: PendingHandshake): boolean {
    if (
      now - pending.sentMs > TIE_MS + this.#context.delayMs(now) ||
      this.#ties >= TIES_MAX ||
      this.#isUnanswered
    )
      return false;
    const own = this.#context.staticKeys.publicKey;
    const at = own.findIndex((byte, i) => byte !== this.staticKey[i]);
    return (own[at] as number) > (this.staticKey[at] as number);
  }

  /** The response is invalid, so this handshake can't succeed. */
  #giveUpPending(): void {
    this.problem = 'no common cluster key';
    this.#dropPending();
  }

  #dropPending(): void {
    if (this.#pending === undefined) return;
    this.#context.starting.delete(this);
    this.#context.indexes.free(this.#pending.localIndex);
    forgetHandshake(this.#pending);
    this.#pending = undefined;
  }
}
