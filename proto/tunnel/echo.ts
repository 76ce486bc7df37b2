import { viewOf } from '../bytes.ts';
import type { Address, Rng } from '../env.ts';
import { Counters } from '../counters.ts';
import type { Lag } from '../lag.ts';
import { dropOldest } from '../maps.ts';
import { TokenBucket } from '../token-bucket.ts';
import { isSameAddress } from '../swim/peer.ts';
import { TimerHeap } from '../swim/timer-heap.ts';
import type { Timer } from '../swim/timer-heap.ts';
import { concat, label, random } from './crypto.ts';
import type { TunnelCrypto } from './crypto.ts';
import { readU64, writeU64 } from './messages.ts';
import { macOf } from './psk.ts';
import type { TunnelPsk } from './psk.ts';

/**
 * Checks whether datagrams pass between this host's data port and those of its peers. Gossip uses other
 * ports, so a cluster can look healthy while a firewall drops its traffic. Works for unencrypted networks,
 * too, and finds out which side is blocked.
 *
 *   16 echo request, 17 echo answer (48 bytes each)
 *     type 1 · flags 1 · 0 ×2 · psk id 4 · nonce 16 · wall clock of the answering host, ms since 1970, 8 ·
 *     mac 16
 *
 * The mac covers everything before it, with a key derived from the psk; hosts without a cluster key use zeros
 * for key and id. Flag 1 asks for the answer to be sent to the source address of the request instead of our
 * data port. Stateful firewalls let that pass, so it shows whether the port is blocked here or there. An
 * answer is as long as its request. Answers are rate-limited.
 *
 * A firewall or a link can drop the datagrams of one source port and pass those of another. So the requests
 * use all source ports of the traffic in turn, and stay with a port until it is answered.
 */
export const ECHO_TYPE = { request: 16, answer: 17 } as const;
export const ECHO_BYTES = 48;

const FLAG_ASIDE = 1;
const NONCE_BYTES = 16;
const PSK_ID_AT = 4;
const NONCE_AT = 8;
const WALL_AT = 24;
const MAC_AT = 32;
const KEY_LABEL = label('overlayd echo v1');
const NO_KEY = new Uint8Array(32);

const FIRST_WITHIN_MS = 500;
/** The data path would drop the answers of a large cluster that all arrive at once. */
const NEW_PEERS_PER_SECOND = 100;
/** Loaded machines answer slowly. */
const ANSWER_TIMEOUT_MS = 1_500;
/** Small clusters find a blocked port within ten seconds. In large ones the probes must not become a load. */
const PERIOD_MS = 4_000;
const PERIOD_PER_PEER_MS = 250;
/**
 * With more peers than this, open ports are checked in turn, and each peer adds PERIOD_MS to the interval,
 * because a request wakes both hosts. After a sign of trouble, a port is checked early.
 */
const FEW_PEERS = 3;
const OPEN_PERIOD_MAX_MS = 400_000;
/**
 * How much earlier than scheduled a request may be sent, so that it goes out together with other requests.
 */
const TOGETHER_MS = PERIOD_MS / 2;
/** Consecutive losses until a port counts as blocked. */
const FAILURES_MAX = 3;
/** A peer that answers no gossip ping either is probably slow or down, and gets this much more time. */
const SLOW_PEER_MS = 15_000;
/** A slow peer may answer pings this long before it has the records of this host. FEW_PEERS take no time. */
const CATCH_UP = { perPeerMs: 2_700, maxMs: 75_000 };
const ANSWERS_PER_SECOND = 500;
const TRANSMITS_MAX = 4_096;
const ASKED_MAX = 64;

export interface EchoPeer {
  readonly addr: Address;
  /** It has a cluster key, so requests to it need a mac. */
  readonly keyed: boolean;
  /** One of the two hosts is starting or suspected, so an unanswered request is no sign of a firewall. */
  readonly isStarting?: boolean;
}

/**
 * open: datagrams pass both ways. silent: nothing comes back. shut-here: answers arrive, but not at our data
 * port. unknown: not tested enough yet.
 */
export type EchoState = 'unknown' | 'open' | 'silent' | 'shut-here';

export interface EchoStatus {
  readonly peer: string;
  readonly addr: Address;
  readonly state: EchoState;
  readonly rttMs: number | undefined;
  /** How far its clock is ahead of ours, accurate to half a round trip. */
  readonly clockAheadMs: number | undefined;
  /** Time since its last request, which shows that it can send to this host. */
  readonly receivedMs: number | undefined;
}

export interface EchoChange {
  readonly peer: string;
  readonly addr: Address;
  readonly state: EchoState;
  readonly before: EchoState;
}

export interface EchoTransmit {
  readonly to: Address;
  readonly bytes: Uint8Array;
  /** Selects the source port, modulo their number. Without it, the sender uses a socket that it reads. */
  readonly turn?: number | undefined;
}

interface Watched {
  readonly name: string;
  peer: EchoPeer;
  state: EchoState;
  nextMs: number;
  /** `nextMs` is the peer's regular turn, not an early check. */
  isInTurn: boolean;
  timers: Timer[];
  failures: number;
  /** From this time on, the peer's slowness no longer explains the failures. */
  awakeMs: number;
  /** The peer has answered a gossip ping since the first failure. */
  isAwake: boolean;
  /** It has missed such a ping. */
  isSlow: boolean;
  /** The number of answered requests, which selects the source port of the next one. */
  turn: number;
  /** The latest requests of both kinds, because answers may be late. */
  sent: { readonly nonce: string; readonly ms: number; readonly aside: boolean }[];
  answeredMs: number;
  asideMs: number;
  rttMs: number | undefined;
  clockAheadMs: number | undefined;
  receivedAtMs: number | undefined;
}

export interface EchoOptions {
  readonly crypto: Pick<TunnelCrypto, 'hmac' | 'equal'>;
  readonly rng: Rng;
  /** Milliseconds since 1970. */
  readonly wall: () => number;
  readonly lag: Lag;
  readonly pingByGossip?: (peer: string, waitMs: number, onAnswer: (now: number) => void) => void;
}

/** A pending request of `ping`. */
interface Asked {
  readonly ms: number;
  readonly aside: boolean;
  readonly onAnswer: (rttMs: number, aside: boolean) => void;
}

interface EchoKey {
  readonly id: number;
  readonly mac: Uint8Array;
}

/** The longest interval between two requests to one peer, for this number of peers. */
export function echoPeriodMs(peers: number, isOpen: boolean): number {
  const stretchedMs = isOpen ? Math.min((peers - FEW_PEERS) * PERIOD_MS, OPEN_PERIOD_MAX_MS) : 0;
  return Math.max(PERIOD_MS, peers * PERIOD_PER_PEER_MS, stretchedMs);
}

export class DataPathEcho {
  readonly #options: EchoOptions;
  readonly #watched = new Map<string, Watched>();
  /** Several names can temporarily share an address. Then they share the port, too. */
  readonly #byIp = new Map<string, Set<Watched>>();
  readonly #unanswered = new Set<Watched>();
  readonly #timers = new TimerHeap();
  /**
   * The requests to open ports that are sent early if this host is awake anyway. The hosts of a small cluster
   * then synchronize, and each wakes once per period for all requests and answers.
   */
  readonly #early = new TimerHeap();
  readonly #answers = new TokenBucket(ANSWERS_PER_SECOND, ANSWERS_PER_SECOND);
  readonly #firstRequests = new TokenBucket(NEW_PEERS_PER_SECOND, NEW_PEERS_PER_SECOND);
  readonly #transmits: EchoTransmit[] = [];
  readonly #changes: EchoChange[] = [];
  readonly #counters = new Counters();
  /** By nonce, the oldest first. */
  readonly #asked = new Map<string, Asked>();
  #keys: readonly EchoKey[] = [];
  #acceptsPlaintext = true;

  constructor(options: EchoOptions) {
    this.#options = options;
  }

  /** Sets the cluster keys, the preferred one first, and whether to talk to hosts without one. */
  setKeys(psks: readonly TunnelPsk[], acceptsPlaintext: boolean): void {
    const { crypto } = this.#options;
    this.#keys = psks.map(({ id, key }) => ({ id, mac: crypto.hmac(key.reveal(), KEY_LABEL) }));
    this.#acceptsPlaintext = acceptsPlaintext;
  }

  /** Adds or updates the peers to check, and removes the others of `names`. */
  setPeers(now: number, wanted: ReadonlyMap<string, EchoPeer>, names = [...this.#watched.keys()]): void {
    for (const name of names) if (!wanted.has(name)) this.#remove(name);
    for (const [name, peer] of wanted) this.#set(now, name, peer);
  }

  #set(now: number, name: string, peer: EchoPeer): void {
    const known = this.#watched.get(name);
    if (known !== undefined && isSameAddress(known.peer.addr, peer.addr)) return void (known.peer = peer);
    this.#remove(name);
    const watched = this.#newcomer(now, name, peer);
    this.#watched.set(name, watched);
    this.#byIp.getOrInsertComputed(peer.addr.ip, () => new Set()).add(watched);
    this.#schedule(watched, watched.nextMs);
  }

  #remove(name: string): void {
    const watched = this.#watched.get(name);
    if (watched === undefined) return;
    for (const timer of watched.timers) timer.cancel();
    this.#watched.delete(name);
    this.#unanswered.delete(watched);
    const there = this.#byIp.get(watched.peer.addr.ip);
    if (there?.delete(watched) === true && there.size === 0) this.#byIp.delete(watched.peer.addr.ip);
  }

  /** Handles a datagram from the data port or, with `aside`, from the socket that sends the requests. */
  handleDatagram(now: number, bytes: Uint8Array, from: Address, aside: boolean): void {
    const type = bytes[0];
    if (bytes.length !== ECHO_BYTES || (type !== ECHO_TYPE.request && type !== ECHO_TYPE.answer)) {
      this.#counters.add('drop:malformed');
      return;
    }
    if (from.port === 0) {
      this.#counters.add('drop:source-port');
      return;
    }
    const key = this.#keyOf(viewOf(bytes).getUint32(PSK_ID_AT));
    if (key === undefined || !this.#isMac(key, bytes)) {
      this.#counters.add('drop:mac');
      return;
    }
    if (type === ECHO_TYPE.answer) this.#handleAnswer(now, bytes, aside);
    else if (!aside) this.#handleRequest(now, bytes, from, key);
    this.#early.runDue(now);
  }

  /**
   * Sends a request to a peer at once, for `overlayd ping`. The peer answers twice: to our data port and,
   * with `aside`, to the source address of the request. Returns false if the peer is not among those that are
   * checked.
   */
  ping(now: number, name: string, onAnswer: Asked['onAnswer']): boolean {
    const watched = this.#watched.get(name);
    if (watched === undefined) return false;
    for (const aside of [false, true])
      this.#asked.set(this.#ask(watched, aside), { ms: now, aside, onAnswer });
    dropOldest(this.#asked, ASKED_MAX);
    return true;
  }

  /** Call when other traffic to the peer got no answer. The peer is then checked early. */
  doubt(now: number, name: string): void {
    const watched = this.#watched.get(name);
    if (watched !== undefined) this.#askBy(watched, now);
  }

  handleDeadline(now: number): void {
    this.#timers.runDue(now);
    this.#early.runDue(now);
  }

  /** Infinity without peers. */
  nextDeadline(): number {
    return this.#timers.nextMs();
  }

  pollTransmit(): EchoTransmit | undefined {
    return this.#transmits.shift();
  }

  /** State changes of peers since the last call. */
  pollChange(): EchoChange | undefined {
    return this.#changes.shift();
  }

  status(now: number): EchoStatus[] {
    return Array.from(this.#watched.values(), ({ name, peer, state, rttMs, clockAheadMs, receivedAtMs }) => {
      const receivedMs = receivedAtMs === undefined ? undefined : now - receivedAtMs;
      return { peer: name, addr: peer.addr, state, rttMs, clockAheadMs, receivedMs };
    });
  }

  /**
   * `in:request`, `in:answer`, `out:request`, `out:answer`, `drop:` malformed, source-port, mac, rate,
   * unasked, transmit-queue.
   */
  counters(): ReadonlyMap<string, number> {
    return this.#counters.all;
  }

  #newcomer(now: number, name: string, peer: EchoPeer): Watched {
    return {
      name,
      peer,
      state: 'unknown',
      nextMs: now + this.#options.rng.float() * FIRST_WITHIN_MS + this.#firstRequests.spend(now, 1),
      isInTurn: false,
      timers: [],
      failures: 0,
      awakeMs: 0,
      isAwake: false,
      isSlow: false,
      turn: 0,
      sent: [],
      answeredMs: -Infinity,
      asideMs: -Infinity,
      rttMs: undefined,
      clockAheadMs: undefined,
      receivedAtMs: undefined,
    };
  }

  #schedule(watched: Watched, atMs: number): void {
    const turn = (now: number): void => this.#turn(now, watched);
    for (const timer of watched.timers) timer.cancel();
    watched.nextMs = atMs;
    watched.timers = [this.#timers.at(atMs, turn)];
    if (watched.isInTurn && isAnswered(watched))
      watched.timers.push(this.#early.at(atMs - TOGETHER_MS, turn));
  }

  /** Schedules the next request to an open port earlier, but at least one period after the last request. */
  #askBy(watched: Watched, ms: number): void {
    const atMs = Math.max(ms, watched.answeredMs + PERIOD_MS);
    if (!isAnswered(watched) || atMs >= watched.nextMs) return;
    watched.isInTurn = false;
    this.#schedule(watched, atMs);
  }

  /** The last request timed out, or the next one is due. */
  #turn(now: number, watched: Watched): void {
    const { lag, pingByGossip } = this.#options;
    if (watched.sent.length > 0)
      watched.failures = watched.peer.isStarting === true ? 0 : watched.failures + 1;
    const hasMissedPing = pingByGossip !== undefined && !watched.isAwake;
    watched.isSlow = watched.failures > 1 && (watched.isSlow || hasMissedPing);

    // In a large cluster, frequent requests would add to the load of slow hosts.
    const isSparing = lag.isCautious(now) || (watched.isSlow && lag.isLargeCluster);
    // A late host blames a port only after a gossip ack.
    const needsAck = isSparing || lag.isLate(now);
    if (watched.failures === 1 || (needsAck && !watched.isAwake)) {
      watched.isAwake = false;
      watched.awakeMs = now + (pingByGossip ? SLOW_PEER_MS : 0);
    }

    const isSettled =
      watched.failures >= FAILURES_MAX && now >= watched.awakeMs + this.#patienceMs(now, watched);
    if (isSettled) {
      const asideLately = now - watched.asideMs < ANSWER_TIMEOUT_MS + 1.5 * this.#periodMs();
      // A request of the peer has reached our data port, so only our present source port is blocked.
      const isReached = (watched.receivedAtMs ?? -Infinity) > watched.sent[0]!.ms;
      if (watched.state === 'open') this.#doubtAll(now);
      this.#become(watched, asideLately && !isReached ? 'shut-here' : 'silent');
    }
    this.#request(now, watched, false);
    if (watched.failures > 0) this.#request(now, watched, true);
    this.#schedule(
      watched,
      now + (isSettled ? this.#periodMs() : isSparing ? SLOW_PEER_MS : ANSWER_TIMEOUT_MS),
    );
    if (watched.failures > 0 && now < watched.awakeMs)
      pingByGossip?.(
        watched.name,
        ANSWER_TIMEOUT_MS,
        (later) => void ([watched.isAwake, watched.awakeMs] = [true, later]),
      );
  }

  /** How long the port of a peer that is awake may stay silent. Peers often share the delays of this host. */
  #patienceMs(now: number, { isSlow }: Watched): number {
    const { lag } = this.#options;
    const mayBeBehind = isSlow || lag.wasDelayed(now) || lag.isLate(now);
    const catchUpMs = Math.min((this.#watched.size - FEW_PEERS) * CATCH_UP.perPeerMs, CATCH_UP.maxMs);

    return lag.waitMs(now, 'echo', Math.max(ANSWER_TIMEOUT_MS, mayBeBehind ? catchUpMs : 0));
  }

  /**
   * Checks all peers early. A cause that blocks one path, such as a new firewall on this host, often blocks
   * others too.
   */
  #doubtAll(now: number): void {
    const periodMs = echoPeriodMs(this.#watched.size, false);
    for (const watched of this.#watched.values()) {
      if (watched.nextMs > now + periodMs) this.#askBy(watched, now + this.#options.rng.float() * periodMs);
    }
  }

  #request(now: number, watched: Watched, aside: boolean): void {
    this.#unanswered.add(watched);
    watched.sent = [...watched.sent, { nonce: this.#ask(watched, aside), ms: now, aside }].slice(-4);
  }

  /** Sends a request, and returns the key under which its nonce is stored. */
  #ask(watched: Watched, aside: boolean): string {
    // Try the keys in turn: during a rotation not every host has all of them.
    const key = watched.peer.keyed
      ? this.#keys[watched.failures % Math.max(1, this.#keys.length)]
      : undefined;
    const nonce = random(this.#options.rng, NONCE_BYTES);
    const target = { to: watched.peer.addr, turn: aside ? undefined : watched.turn };
    this.#send(target, ECHO_TYPE.request, aside ? FLAG_ASIDE : 0, nonce, 0, key ?? CLEAR_KEY);
    return nameOf(nonce);
  }

  #handleRequest(now: number, bytes: Uint8Array, from: Address, key: EchoKey): void {
    this.#counters.add('in:request');
    if (!this.#answers.take(now, 1)) {
      this.#counters.add('drop:rate');
      return;
    }
    const [asker] = this.#byIp.get(from.ip) ?? [];
    if (asker !== undefined) asker.receivedAtMs = now;
    const isAside = ((bytes[1] as number) & FLAG_ASIDE) !== 0;
    // A request for an answer to its source address shows that the peer has missed an answer.
    if (isAside && asker !== undefined) this.#askBy(asker, now);
    const to = isAside ? from : asker?.peer.addr;
    if (to === undefined) return;
    const nonce = bytes.subarray(NONCE_AT, WALL_AT);
    this.#send({ to }, ECHO_TYPE.answer, bytes[1] as number, nonce, this.#options.wall(), key);
  }

  #handleAnswer(now: number, bytes: Uint8Array, aside: boolean): void {
    const nonce = nameOf(bytes.subarray(NONCE_AT, WALL_AT));
    const asked = this.#asked.get(nonce);
    if (asked?.aside === aside) {
      this.#asked.delete(nonce);
      this.#counters.add('in:answer');
      asked.onAnswer(now - asked.ms, aside);
      return;
    }
    for (const watched of this.#unanswered) {
      const request = watched.sent.find((sent) => sent.nonce === nonce && sent.aside === aside);
      if (request === undefined) continue;
      this.#counters.add('in:answer');
      const rttMs = now - request.ms;
      watched.rttMs = rttMs;
      watched.clockAheadMs = readU64(bytes, WALL_AT) - (this.#options.wall() - rttMs / 2);
      if (aside) {
        watched.asideMs = now;
        return;
      }
      watched.sent = [];
      watched.failures = 0;
      watched.turn++;
      this.#unanswered.delete(watched);
      const pauseMs = this.#pauseMs(watched);
      watched.isInTurn = true;
      watched.answeredMs = now;
      this.#become(watched, 'open');
      this.#schedule(watched, now + pauseMs);
      return;
    }
    this.#counters.add('drop:unasked');
  }

  #become(watched: Watched, state: EchoState): void {
    if (watched.state === state) return;
    this.#changes.push({ peer: watched.name, addr: watched.peer.addr, state, before: watched.state });
    watched.state = state;
  }

  /** After an answer. Peers that were new or asked out of turn together are spread over the period again. */
  #pauseMs({ isInTurn }: Watched): number {
    const periodMs = this.#periodMs(true);
    const leastMs = Math.min(periodMs, PERIOD_MS);
    return isInTurn ? periodMs : leastMs + this.#options.rng.float() * (periodMs - leastMs);
  }

  #periodMs(isOpen = false): number {
    return echoPeriodMs(this.#watched.size, isOpen) * (0.9 + 0.1 * this.#options.rng.float());
  }

  #keyOf(id: number): EchoKey | undefined {
    return (
      this.#keys.find((key) => key.id === id) ?? (id === 0 && this.#acceptsPlaintext ? CLEAR_KEY : undefined)
    );
  }

  #isMac(key: EchoKey, bytes: Uint8Array): boolean {
    const { crypto } = this.#options;
    return crypto.equal(this.#mac(key, bytes.subarray(0, MAC_AT)), bytes.subarray(MAC_AT));
  }

  #mac(key: EchoKey, covered: Uint8Array): Uint8Array {
    return macOf(this.#options.crypto, key.mac, covered);
  }

  #send(
    target: Omit<EchoTransmit, 'bytes'>,
    type: number,
    flags: number,
    nonce: Uint8Array,
    wallMs: number,
    key: EchoKey,
  ): void {
    if (this.#transmits.length >= TRANSMITS_MAX) {
      this.#counters.add('drop:transmit-queue');
      return;
    }
    const head = new Uint8Array(MAC_AT);
    head[0] = type;
    head[1] = flags & FLAG_ASIDE;
    viewOf(head).setUint32(PSK_ID_AT, key.id);
    head.set(nonce, NONCE_AT);
    writeU64(head, WALL_AT, wallMs);
    this.#counters.add(type === ECHO_TYPE.request ? 'out:request' : 'out:answer');
    this.#transmits.push({ ...target, bytes: concat(head, this.#mac(key, head)) });
  }
}

const isAnswered = ({ state, sent }: Watched): boolean => state === 'open' && sent.length === 0;

const CLEAR_KEY: EchoKey = { id: 0, mac: NO_KEY };

/** Whether a datagram on the data port is an echo message. Others belong to the tunnels. */
export const isEcho = (bytes: Uint8Array): boolean =>
  bytes[0] === ECHO_TYPE.request || bytes[0] === ECHO_TYPE.answer;

const nameOf = (nonce: Uint8Array): string => nonce.join(' ');
