import type { Address, Rng } from '../env.ts';
import { Counters } from '../counters.ts';
import { isSameAddress } from '../swim/peer.ts';
import { TokenBucket } from '../token-bucket.ts';
import type { Timer } from '../swim/timer-heap.ts';
import { TimerHeap } from '../swim/timer-heap.ts';
import type { ProbeText } from '../tunnel/probes.ts';
import { ANSWER, PROBE, plaintextAnswer, plaintextProbe, readHead, tokenOf } from './messages.ts';
import type { ProbeHead } from './messages.ts';
import { DEFAULT_TIMING } from './options.ts';
import type { PathTiming } from './options.ts';
import { PathSearch } from './path-search.ts';
import type { PathState } from './path-search.ts';
import { ProbeBudget } from './probe-budget.ts';

/**
 * Path MTU discovery for all peers of one host. Has no I/O: call a `handle` method, then poll transmits and
 * changes until undefined, then sleep until `nextDeadline`.
 *
 * Accepts probes only from addresses of peers, and answers only with the token of a pending probe. With peers
 * on an encrypted network both must be encrypted in the session. Other messages are counted as
 * `drop:<reason>`. Each host measures its own direction.
 */
export interface PathPeer {
  /** Data path address. */
  readonly addr: Address;
  /** Maximum size of an IP packet on our own interface. */
  readonly linkBytes: number;
  /** Whether it is on one of our encrypted networks. */
  readonly isEncrypted: boolean;
}

/** Encrypts probes with the session of a peer (implemented by Tunnels). */
export interface ProbeEncryption {
  encryptProbe(peer: string, probe: ProbeText): Uint8Array | undefined;
  openProbe(bytes: Uint8Array): { readonly peer: string; readonly token: number } | undefined;
}

export interface PathTransmit {
  readonly to: Address;
  readonly bytes: Uint8Array;
  /** For probes: arguments for `handleTooLong` if the kernel refuses the size. */
  readonly probe: { readonly peer: string; readonly token: number } | undefined;
}

export interface PathStatus {
  /** Path MTU in use, bytes of an IP packet. */
  readonly mtu: number;
  /** The largest acknowledged packet; undefined if the peer never answered. */
  readonly proven: number | undefined;
  readonly state: PathState;
  readonly rttMs: number | undefined;
  /** Share of small probes that were lost. */
  readonly loss: number | undefined;
  readonly blackHoles: number;
}

export interface PathsOptions {
  readonly rng: Rng;
  /** undefined if encryption is not configured. */
  readonly encrypt: () => ProbeEncryption | undefined;
  readonly timing?: Partial<PathTiming>;
  /** Limit for all peers together. */
  readonly probesPerSecond?: number;
}

const PROBES_PER_SECOND = 500;
const ANSWERS_PER_SECOND = 2_000;
/**
 * Limit for each peer, above what a search needs. So a forged source address can't exhaust the limit of other
 * peers.
 */
const ANSWERS_PER_SECOND_AND_PEER = 100;
const TRANSMITS_MAX = 4_096;
/** Outer IP and UDP headers. */
const IPV4_BYTES = 28;
const IPV6_BYTES = 48;

interface Path extends PathPeer {
  readonly name: string;
  isEncrypted: boolean;
  readonly search: PathSearch;
  readonly answers: TokenBucket;
  readonly headers: number;
  timer: Timer | undefined;
  /** The last reported values. */
  reported: Pick<PathStatus, 'mtu' | 'proven'>;
}

export class Paths {
  readonly #options: PathsOptions;
  readonly #timing: PathTiming;
  readonly #counters = new Counters();
  readonly #timers = new TimerHeap();
  readonly #budget: ProbeBudget;
  readonly #answers = new TokenBucket(ANSWERS_PER_SECOND, ANSWERS_PER_SECOND);
  readonly #paths = new Map<string, Path>();
  readonly #byIp = new Map<string, Set<Path>>();
  readonly #transmits: PathTransmit[] = [];
  readonly #changed = new Set<string>();
  #provenVersion = 0;

  constructor(options: PathsOptions) {
    this.#options = options;
    this.#timing = { ...DEFAULT_TIMING, ...options.timing };
    this.#budget = new ProbeBudget(options.probesPerSecond ?? PROBES_PER_SECOND);
  }

  /** Adds or updates a peer. A changed address or link MTU starts a new path. */
  setPeer(now: number, name: string, peer: PathPeer): void {
    const known = this.#paths.get(name);
    if (known !== undefined && isSamePath(known, peer)) {
      known.isEncrypted = peer.isEncrypted;
      return;
    }
    this.removePeer(name);
    const path: Path = {
      name,
      ...peer,
      headers: headersOf(peer.addr.ip),
      search: new PathSearch(now, {
        linkBytes: peer.linkBytes,
        rng: this.#options.rng,
        timing: this.#timing,
        budget: this.#budget,
        canProbe: () => this.#canProbe(path),
      }),
      answers: new TokenBucket(ANSWERS_PER_SECOND_AND_PEER, ANSWERS_PER_SECOND_AND_PEER),
      timer: undefined,
      reported: { mtu: peer.linkBytes, proven: undefined },
    };
    this.#paths.set(name, path);
    this.#byIp.getOrInsertComputed(peer.addr.ip, () => new Set()).add(path);
    this.#changed.add(name);
    this.#settle(path);
  }

  removePeer(name: string): void {
    const path = this.#paths.get(name);
    if (path === undefined) return;
    path.timer?.cancel();
    path.search.close();
    this.#paths.delete(name);
    const there = this.#byIp.get(path.addr.ip);
    if (there?.delete(path) === true && there.size === 0) this.#byIp.delete(path.addr.ip);
  }

  names(): Iterable<string> {
    return this.#paths.keys();
  }

  /** A datagram of type 6 or 7: at least its first 40 bytes, and its full length. */
  handleDatagram(now: number, bytes: Uint8Array, length: number, from: Address): void {
    const head = readHead(bytes, length);
    if (head === undefined) {
      this.#counters.drop('malformed');
      return;
    }
    const there = this.#byIp.get(from.ip);
    if (there === undefined) {
      this.#counters.drop('unknown-source');
      return;
    }
    if (head.isEncrypted) this.#handleEncrypted(now, head, bytes);
    else if (head.kind === ANSWER) this.#handlePlaintextAnswer(now, head, tokenOf(bytes), there);
    else {
      // All peers at one address are the same host.
      const [path] = there;
      if (path !== undefined) this.#answer(now, path, plaintextAnswer(head.size, tokenOf(bytes)));
    }
  }

  /** The kernel refused to send this probe because it exceeds the link MTU. */
  handleTooLong(name: string, token: number): void {
    this.#counters.add('too-long');
    this.#paths.get(name)?.search.handleTooLong(token);
  }

  /**
   * Reports the bytes sent to a peer since the last call. Less than the minimum packet size doesn't count as
   * traffic, since a narrow path can't drop it. So broadcasts alone don't cause frequent confirmations.
   */
  noteTraffic(now: number, name: string, bytes: number): void {
    const path = this.#paths.get(name);
    if (path === undefined || bytes < this.#timing.floorBytes) return;
    path.search.noteTraffic(now, bytes);
    this.#settle(path);
  }

  handleDeadline(now: number): void {
    this.#timers.runDue(now);
  }

  nextDeadline(): number {
    return this.#timers.nextMs();
  }

  pollTransmit(): PathTransmit | undefined {
    return this.#transmits.shift();
  }

  /** Name of a peer whose `mtu` has changed. */
  pollChange(): string | undefined {
    for (const name of this.#changed) {
      this.#changed.delete(name);
      if (this.#paths.has(name)) return name;
    }
    return undefined;
  }

  /** Changes whenever `proven` of any path changes. */
  get provenVersion(): number {
    return this.#provenVersion;
  }

  path(name: string): PathStatus | undefined {
    const search = this.#paths.get(name)?.search;
    if (search === undefined) return undefined;
    const { mtu, proven, state, rttMs, loss, blackHoles } = search;
    return { mtu, proven, state, rttMs, loss, blackHoles };
  }

  /** `out:probe`, `out:answer`, `in:answer`, `too-long`, `drop:` by reason. */
  counters(): ReadonlyMap<string, number> {
    return this.#counters.all;
  }

  #handleEncrypted(now: number, head: ProbeHead, bytes: Uint8Array): void {
    const encrypt = this.#options.encrypt();
    const opened = encrypt?.openProbe(bytes);
    const path = opened === undefined ? undefined : this.#paths.get(opened.peer);
    if (encrypt === undefined || opened === undefined || path === undefined) {
      this.#counters.drop('unsealable');
      return;
    }
    if (head.kind === ANSWER) {
      if (!this.#take(now, path, opened.token, head.size)) this.#counters.drop('unknown-token');
      return;
    }
    const answer = encrypt.encryptProbe(path.name, { kind: ANSWER, size: head.size, token: opened.token });
    if (answer !== undefined) this.#answer(now, path, answer);
  }

  #handlePlaintextAnswer(now: number, { size }: ProbeHead, token: number, there: ReadonlySet<Path>): void {
    for (const path of there) {
      if (!path.isEncrypted && this.#take(now, path, token, size)) return;
    }
    this.#counters.drop('unknown-token');
  }

  /** False if it doesn't belong to a probe of this path. */
  #take(now: number, path: Path, token: number, size: number): boolean {
    if (!path.search.handleAnswer(now, token, size + path.headers)) return false;
    this.#counters.add('in:answer');
    this.#settle(path);
    return true;
  }

  /** Sends to the announced address, whatever the source port of the probe was. */
  #answer(now: number, path: Path, bytes: Uint8Array): void {
    if (!path.answers.take(now, 1) || !this.#answers.take(now, 1)) {
      this.#counters.drop('busy');
      return;
    }
    this.#counters.add('out:answer');
    this.#transmit({ to: path.addr, bytes, probe: undefined });
  }

  #canProbe(path: Path): boolean {
    const { encrypt } = this.#options;
    // Encrypting a dummy probe shows whether there is a session. It only uses up a counter value.
    return (
      !path.isEncrypted ||
      encrypt()?.encryptProbe(path.name, { kind: PROBE, size: 0, token: 0 }) !== undefined
    );
  }

  #settle(path: Path): void {
    for (let probe = path.search.pollProbe(); probe !== undefined; probe = path.search.pollProbe()) {
      const bytes = this.#probe(path, probe.bytes - path.headers, probe.token);
      if (bytes === undefined) continue;
      this.#counters.add('out:probe');
      this.#transmit({ to: path.addr, bytes, probe: { peer: path.name, token: probe.token } });
    }
    const { mtu, proven } = path.search;
    if (mtu !== path.reported.mtu) this.#changed.add(path.name);
    if (proven !== path.reported.proven) this.#provenVersion++;
    path.reported = { mtu, proven };
    path.timer?.cancel();
    path.timer = this.#timers.at(path.search.nextDeadline(), (later) => {
      path.search.handleDeadline(later);
      this.#settle(path);
    });
  }

  #probe(path: Path, size: number, token: number): Uint8Array | undefined {
    if (!path.isEncrypted) return plaintextProbe(size, token);
    const head = this.#options.encrypt()?.encryptProbe(path.name, { kind: PROBE, size, token });
    if (head === undefined) return undefined;
    const bytes = new Uint8Array(size);
    bytes.set(head);
    return bytes;
  }

  #transmit(transmit: PathTransmit): void {
    if (this.#transmits.length < TRANSMITS_MAX) this.#transmits.push(transmit);
    else this.#counters.add('drop:transmit-full');
  }
}

/** IP and UDP headers of a datagram to this address, bytes. */
export function headersOf(ip: string): number {
  return ip.includes(':') ? IPV6_BYTES : IPV4_BYTES;
}

function isSamePath(a: PathPeer, b: PathPeer): boolean {
  return isSameAddress(a.addr, b.addr) && a.linkBytes === b.linkBytes;
}
