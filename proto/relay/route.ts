import { backoffMs } from '../backoff.ts';
import type { Rng } from '../env.ts';
import type { RouteTiming } from './timing.ts';

/**
 * Decides whether one peer is reached directly or through a relay.
 *
 *   steady      While there is traffic, the current path is probed a few times a second, and less often
 *               between sparse messages. Without traffic it is not probed. For a lone message, such as a
 *               keepalive, one answer of the direct path is enough.
 *   searching   An answer is overdue. The current path is probed every 40 ms, relays from the second probe
 *               on. If the current path answers, it stays in use; otherwise the relay with the shortest round
 *               trip is used.
 *   waiting     Nothing answered. The search is repeated with other relays and longer pauses while there is
 *               traffic.
 *
 * The direct path of a relayed peer is probed too. After several answers in a row it is used again.
 */
export interface RouteContext {
  readonly timing: RouteTiming;
  readonly rng: Rng;
  /** Interval between probes while there is traffic. */
  readonly everyMs: () => number;
  /** Relays to try for the peer, in order of preference. */
  readonly candidates: (peer: string, preferred: string | undefined) => readonly string[];
  /** Sends a request. False if the rate limit is reached. */
  readonly send: (now: number, peer: string, via: string | undefined, token: number) => boolean;
}

interface Request {
  readonly via: string | undefined;
  readonly sentMs: number;
}

interface Search {
  tries: number;
  relays: readonly string[];
  /** Round-trip times of the relays that answered. */
  readonly answers: Map<string, number>;
  /** When the best of these answers is chosen. */
  decideMs: number;
}

const PENDING_MAX = 64;

export class Route {
  /** Both hosts are behind routers, so no direct path can exist. */
  isRelayOnly = false;
  readonly #metMs: number;
  readonly #name: string;
  readonly #context: RouteContext;
  readonly #pending = new Map<number, Request>();
  #relay: string | undefined;
  #activeUntilMs = -Infinity;
  #trafficMs = -Infinity;
  /** The last traffic was a single message after a pause. */
  #isLone = false;
  /** The last two messages were far apart, like heartbeats. */
  #isSparse = false;
  #dueMs = Infinity;
  /** Token of the last probe of the current path, until it is answered. */
  #waiting: number | undefined;
  /** Time of the last probe. Must be finite: the pause that is added to it can be infinite. */
  #sentMs = 0;
  #directToken: number | undefined;
  #directAnswers = 0;
  #search: Search | undefined;
  #searches = 0;
  #rttMs: number | undefined;
  /** Last answer on the current path. */
  #answerMs = -Infinity;
  #answersNeeded: number;
  #returnedMs = -Infinity;

  constructor(now: number, name: string, context: RouteContext) {
    this.#metMs = now;
    this.#name = name;
    this.#context = context;
    this.#answersNeeded = context.timing.answers;
  }

  /** The current relay; undefined if the peer is reached directly. */
  get relay(): string | undefined {
    return this.#relay;
  }

  get isActive(): boolean {
    return this.#activeUntilMs !== -Infinity;
  }

  /** The current path has not answered in time. */
  get isSearching(): boolean {
    return this.#search !== undefined;
  }

  nextDeadline(): number {
    return this.#dueMs;
  }

  /** Something was sent to the peer. */
  noteTraffic(now: number): void {
    const wasActive = this.isActive;
    const { activeForMs, sparseMs } = this.#context.timing;
    this.#isLone = now - this.#trafficMs >= activeForMs;
    this.#isSparse = now - this.#trafficMs >= sparseMs;
    this.#trafficMs = now;
    this.#activeUntilMs = now + activeForMs;
    if (!wasActive) this.#dueMs = Math.min(this.#dueMs, now);
  }

  /** The peer reaches this host through a relay, so the path in the other direction may be broken too. */
  noteRelayedPeer(now: number, relay: string): void {
    const { timing } = this.#context;
    if (this.#relay === relay || now - this.#answerMs < timing.everyMs + timing.leastWaitMs) return;
    if (this.#search === undefined || now < this.#dueMs - timing.retryMs) this.#beginSearch(now, relay);
  }

  /** The relay is gone or no longer relays. */
  loseRelay(now: number): void {
    this.#use(now, undefined);
    this.#beginSearch(now, undefined);
  }

  /** False if no request with this token was sent on this path. */
  handleAnswer(now: number, token: number, via: string | undefined): boolean {
    const request = this.#pending.get(token);
    if (request === undefined || request.via !== via) return false;
    this.#pending.delete(token);
    const rttMs = now - request.sentMs;
    if (via === this.#relay) this.#currentAnswered(now, rttMs);
    else if (via === undefined) this.#directAnswered(now);
    else if (this.#search !== undefined) this.#relayAnswered(now, this.#search, via, rttMs);
    return true;
  }

  handleDeadline(now: number): void {
    if (now < this.#dueMs) return;
    if (this.isActive && now >= this.#activeUntilMs) this.#activeUntilMs = -Infinity;
    if (this.#search !== undefined) this.#continueSearch(now, this.#search);
    else if (this.#waiting !== undefined && !this.#isNew(now)) this.#beginSearch(now, undefined);
    else this.#probe(now);
  }

  #isNew(now: number): boolean {
    return (
      !this.isRelayOnly && this.#answerMs === -Infinity && now - this.#metMs < this.#context.timing.meetMs
    );
  }

  #currentAnswered(now: number, rttMs: number): void {
    this.#rttMs = this.#rttMs === undefined ? rttMs : this.#rttMs * 0.875 + rttMs * 0.125;
    this.#answerMs = now;
    this.#search = undefined;
    this.#waiting = undefined;
    this.#searches = 0;
    if (this.#isLone && this.#relay === undefined) this.#activeUntilMs = -Infinity;
    this.#dueMs = Math.max(now, this.#sentMs + this.#pauseMs());
  }

  /** Called only while a relay is used. */
  #directAnswered(now: number): void {
    this.#directAnswers += 1;
    if (this.#search === undefined && this.#directAnswers < this.#answersNeeded) return;
    this.#returnedMs = now;
    this.#use(now, undefined);
  }

  #relayAnswered(now: number, search: Search, relay: string, rttMs: number): void {
    const { graceMs } = this.#context.timing;
    if (search.answers.size === 0) search.decideMs = now + Math.max(graceMs, this.#rttMs ?? 0);
    search.answers.set(relay, Math.min(rttMs, search.answers.get(relay) ?? Infinity));
    this.#dueMs = Math.min(this.#dueMs, search.decideMs);
  }

  #use(now: number, relay: string | undefined): void {
    const { timing } = this.#context;
    if (this.#relay === undefined && relay !== undefined) {
      const hasHeld = now - this.#returnedMs >= timing.steadyMs;
      const more = hasHeld ? timing.answers : this.#answersNeeded * 2;
      this.#answersNeeded = Math.min(timing.answersMost, more);
    }
    this.#relay = relay;
    this.#search = undefined;
    this.#waiting = undefined;
    this.#directToken = undefined;
    this.#directAnswers = 0;
    this.#searches = 0;
    this.#rttMs = undefined;
    this.#answerMs = now;
    this.#dueMs = now;
  }

  #pauseMs(): number {
    const { timing, everyMs } = this.#context;
    if (this.isActive) return Math.max(everyMs(), this.#isSparse ? timing.sparseMs : 0);
    return this.#relay === undefined ? Infinity : timing.idleMs;
  }

  /** Probes the current path and, if that is a relay, also the direct one. */
  #probe(now: number): void {
    const { timing } = this.#context;
    if (!this.isActive && this.#relay === undefined) {
      this.#dueMs = Infinity;
      return;
    }
    this.#sentMs = now;
    if (this.#relay !== undefined) this.#probeDirect(now);
    if (this.isActive) this.#waiting = this.#request(now, this.#relay);
    const waitMs = Math.min(timing.mostWaitMs, Math.max(timing.leastWaitMs, (this.#rttMs ?? 0) * 2));
    this.#dueMs = now + (this.#waiting === undefined ? this.#pauseMs() : waitMs);
  }

  #probeDirect(now: number): void {
    if (this.#directToken !== undefined && this.#pending.has(this.#directToken)) this.#directAnswers = 0;
    this.#directToken = this.#request(now, undefined);
  }

  #beginSearch(now: number, preferred: string | undefined): void {
    const relays = this.#context.candidates(this.#name, preferred);
    this.#search = { tries: 0, relays, answers: new Map(), decideMs: Infinity };
    this.#continueSearch(now, this.#search);
  }

  #continueSearch(now: number, search: Search): void {
    const { timing, rng } = this.#context;
    if (now >= search.decideMs) {
      this.#use(now, quickest(search.answers));
      return;
    }
    if (search.tries >= timing.retries) {
      if (!this.isActive && this.#relay === undefined) {
        this.#search = undefined;
        this.#waiting = undefined;
        this.#dueMs = Infinity;
        return;
      }
      this.#beginSearch(now, undefined);
      return;
    }
    search.tries += 1;
    this.#request(now, this.#relay);
    if (this.#relay !== undefined) this.#request(now, undefined);
    // Each relay is probed twice because one probe may be lost.
    if (search.tries === 2 || search.tries === 4)
      for (const relay of search.relays) if (relay !== this.#relay) this.#request(now, relay);
    const isLast = search.tries === timing.retries;
    const pauseMs = isLast ? this.#searchPauseMs() * (0.75 + rng.float() / 2) : timing.retryMs;
    this.#dueMs = Math.min(now + pauseMs, search.decideMs);
  }

  #searchPauseMs(): number {
    const { searchMs, searchMostMs, searchRelayOnlyMs } = this.#context.timing;
    return backoffMs(searchMs, this.#searches++, this.isRelayOnly ? searchRelayOnlyMs : searchMostMs);
  }

  /** Returns the token of the request, or undefined if it was not sent. */
  #request(now: number, via: string | undefined): number | undefined {
    const { rng, send } = this.#context;
    // 53 bits.
    const token = rng.u32() * 0x20_0000 + (rng.u32() >>> 11);
    if (!send(now, this.#name, via, token)) return undefined;
    this.#pending.set(token, { via, sentMs: now });
    if (this.#pending.size > PENDING_MAX)
      for (const [oldest] of this.#pending) return this.#forget(oldest, token);
    return token;
  }

  #forget(oldest: number, token: number): number {
    this.#pending.delete(oldest);
    return token;
  }
}

function quickest(answers: ReadonlyMap<string, number>): string | undefined {
  return [...answers].reduce<readonly [string | undefined, number]>(
    (best, answer) => (answer[1] < best[1] ? answer : best),
    [undefined, Infinity],
  )[0];
}
