import { backoffMs } from '../backoff.ts';
import type { Address } from '../env.ts';
import { jittered } from './context.ts';
import type { TunnelContext } from './context.ts';
import { rejectAfterMs } from './options.ts';
import { Session } from './session.ts';
import type { SessionOptions } from './session.ts';

/**
 * The sessions with one peer, and the switch from one to the next without losing packets.
 *
 * current: used for sending. The initiator uses a new session at once, because the responder can receive on
 * it before it answers, and requests keepalives until one arrives. next: the responder's new session, until
 * something from the initiator arrives on it. superseded: replaced sessions, which still receive. Once the
 * other side has used the current session it sends nothing new on older ones, so these are removed after a
 * grace period.
 *
 * In standby, the initiator's new session is `next` too, and nothing is sent on it. The peer therefore keeps
 * sending on the session of this host's previous run, whose packet thread still forwards.
 */
const CONFIRM_FIRST_MS = 250;
const CONFIRM_TRIES = 6;
const UNCONFIRMED_MS = 15_000;
const PROBE_EVERY_MS = 1_000;
const PROBE_TRIES = 4;
/** Idle sessions are checked in turn, because each check wakes both hosts. */
const REST_PER_PEER_MS = 5_000;
const REST_MAX_MS = 500_000;
const SUPERSEDED_MAX = 4;

interface SessionsPeer {
  readonly name: string;
  readonly addr: Address;
  readonly keepsMapping: boolean;
}

export interface SessionsDelegate {
  /** A new session is in use. */
  onEstablished(session: Session): void;
  /** The session in use is silent, too old or gone: a new one is needed. */
  onNeed(now: number): void;
  /** The session in use is alive. */
  onReceived(): void;
}

export class PeerSessions {
  readonly #context: TunnelContext;
  readonly #peer: SessionsPeer;
  readonly #delegate: SessionsDelegate;
  #current: Session | undefined;
  #next: Session | undefined;
  #superseded: Session[] = [];

  constructor(context: TunnelContext, peer: SessionsPeer, delegate: SessionsDelegate) {
    this.#context = context;
    this.#peer = peer;
    this.#delegate = delegate;
  }

  get current(): Session | undefined {
    return this.#current;
  }

  get isSilent(): boolean {
    return (this.#current?.unanswered ?? 0) >= PROBE_TRIES;
  }

  get isPrepared(): boolean {
    return this.#next !== undefined;
  }

  /** Call at the end of the standby. */
  activate(now: number): void {
    const session = this.#next;
    if (session === undefined) return;
    // The initiator may be in standby too. It starts to use the session when it gets this keepalive.
    if (session.role === 'responder') return this.#send(session, true);

    this.#next = undefined;
    this.#use(session);
    this.#confirm(now, session);
  }

  find(localIndex: number): Session | undefined {
    return this.#all().find((session) => session.localIndex === localIndex);
  }

  /** Adds a session after a handshake. Its index stays allocated until it is removed. */
  add(now: number, options: SessionOptions): void {
    const session = new Session(options);
    const { localIndex, remoteIndex, role, sendKey, receiveKey } = session;
    const { name: peer } = this.#peer;
    this.#context.emit({ type: 'install', peer, localIndex, remoteIndex, role, sendKey, receiveKey });
    if (role === 'initiator' && !this.#context.isStandby()) {
      this.#use(session);
      this.#confirm(now, session);
      return;
    }
    const replaced = this.#next;
    this.#next = session;
    this.#after(now, session, UNCONFIRMED_MS + this.#context.delayMs(now), () => this.#remove(session));
    if (replaced === undefined) return;
    // The initiator started again, but may have sent on the previous session.
    this.#supersede(replaced);
    this.#retire(now, replaced);
  }

  /** The data path or a keepalive received something on this session. */
  received(now: number, session: Session): void {
    session.receivedMs = now;
    session.unanswered = 0;
    if (session === this.#next) {
      this.#next = undefined;
      this.#use(session);
    }
    if (session !== this.#current) return;
    if (!session.isConfirmed) {
      session.isConfirmed = true;
      for (const old of this.#superseded) this.#retire(now, old);
      this.#watch(now, session);
    }
    this.#delegate.onReceived();
  }

  /** Reports how many datagrams the data path has sent on this session. */
  sent(now: number, session: Session, count: number): void {
    if (count === session.sent) return;
    session.sent = count;
    if (session.isResting && session === this.#current) this.#watch(now, session);
  }

  handleKeepalive(now: number, session: Session, bytes: Uint8Array): boolean {
    const keepalive = session.openKeepalive(this.#context.crypto, bytes);
    if (keepalive === undefined) return false;
    this.received(now, session);
    if (keepalive.wantsAnswer) this.#send(session, false);
    return true;
  }

  /** The other side may have lost the session in use: checks it. */
  suspect(now: number): void {
    const session = this.#current;
    if (session?.isConfirmed === true && session.unanswered === 0) this.#probe(now, session);
  }

  /** Ends a session at once. Requests a new one if it was in use. */
  end(now: number, session: Session): void {
    const wasCurrent = session === this.#current;
    this.#remove(session);
    if (wasCurrent) this.#delegate.onNeed(now);
  }

  destroy(): void {
    for (const session of this.#all()) this.#remove(session);
  }

  #use(session: Session): void {
    this.#supersede(this.#current);
    this.#supersede(this.#next);
    this.#next = undefined;
    this.#current = session;
    this.#context.emit({ type: 'use', peer: this.#peer.name, localIndex: session.localIndex });
    this.#delegate.onEstablished(session);
  }

  #supersede(session: Session | undefined): void {
    if (session === undefined) return;
    session.setTimer(undefined);
    this.#superseded.push(session);
    if (this.#superseded.length > SUPERSEDED_MAX) this.#remove(this.#superseded[0] as Session);
  }

  #retire(now: number, session: Session): void {
    if (session.timer === undefined)
      this.#after(now, session, this.#context.timing.graceMs, () => this.#remove(session));
  }

  /** Requests keepalives on a new session until the other side has confirmed it. */
  #confirm(now: number, session: Session): void {
    if (this.#endIfTooOld(now, session)) return;
    if (session.unanswered >= CONFIRM_TRIES) {
      this.#delegate.onNeed(now);
      // A late message still confirms the session, until the next one replaces it.
      this.#after(now, session, UNCONFIRMED_MS, (later) => this.#confirm(later, session));
      return;
    }
    this.#send(session, true);
    const wait = backoffMs(CONFIRM_FIRST_MS, session.unanswered) + this.#context.delayMs(now);
    session.unanswered += 1;
    this.#after(now, session, wait, (later) => this.#confirm(later, session));
  }

  /**
   * Monitors the session in use for age and silence. `isUnused`: nothing was sent on it since the last check.
   */
  #watch(now: number, session: Session, isUnused = false): void {
    if (this.#endIfTooOld(now, session)) return;
    const { timing, rng, peerCount } = this.#context;
    const { keepsMapping } = this.#peer;
    const restMs = isUnused && !keepsMapping ? Math.min(peerCount() * REST_PER_PEER_MS, REST_MAX_MS) : 0;
    session.isResting = restMs > timing.probeAfterMs;
    const silenceMs = keepsMapping ? timing.keepMappingMs : Math.max(timing.probeAfterMs, restMs);
    const dueMs = Math.min(
      session.receivedMs + jittered(rng, silenceMs),
      session.createdMs + rejectAfterMs(timing),
    );
    const { sent } = session;
    this.#after(now, session, Math.max(dueMs - now, PROBE_EVERY_MS), (later) => {
      if (later - session.receivedMs >= silenceMs * 0.8) this.#probe(later, session);
      else this.#watch(later, session, session.sent === sent);
    });
  }

  #probe(now: number, session: Session): void {
    const { sent } = session;
    session.isResting = false;
    if (session.unanswered >= PROBE_TRIES) {
      this.#context.counters.add('session:silent');
      this.#delegate.onNeed(now);
      this.#watch(now, session);
      return;
    }
    session.unanswered += 1;
    this.#send(session, true);
    this.#after(now, session, PROBE_EVERY_MS + this.#context.delayMs(now), (later) => {
      if (session.unanswered === 0) this.#watch(later, session, session.sent === sent);
      else this.#probe(later, session);
    });
  }

  #endIfTooOld(now: number, session: Session): boolean {
    if (now - session.createdMs < rejectAfterMs(this.#context.timing)) return false;
    this.#context.counters.add('session:too-old');
    this.end(now, session);
    return true;
  }

  #send(session: Session, wantsAnswer: boolean): void {
    this.#context.counters.add('out:keepalive');
    this.#context.transmit({
      to: this.#peer.addr,
      bytes: session.encryptKeepalive(this.#context.crypto, wantsAnswer),
      isRepeated: session.unanswered > 2,
    });
  }

  #after(now: number, session: Session, ms: number, run: (now: number) => void): void {
    session.setTimer(this.#context.timers.at(now + ms, run));
  }

  #remove(session: Session): void {
    if (session === this.#current) this.#current = undefined;
    if (session === this.#next) this.#next = undefined;
    this.#superseded = this.#superseded.filter((other) => other !== session);
    this.#context.indexes.free(session.localIndex);
    this.#context.emit({ type: 'remove', peer: this.#peer.name, localIndex: session.localIndex });
    session.destroy();
  }

  #all(): Session[] {
    return [this.#current, this.#next, ...this.#superseded].filter((session) => session !== undefined);
  }
}
