import type { Address } from '../env.ts';
import type { Lag } from '../lag.ts';

/**
 * The membership protocol as a pure object (sans I/O).
 *
 * There are four kinds of methods: getters; `handle*` for input from network and clock; commands; `poll*` for
 * output. After any handle or command, poll transmits, streams and events until undefined; then sleep until
 * `nextDeadline()` and call `handleDeadline`. `now` is monotonic milliseconds and never goes backwards.
 */
export type MemberState = 'alive' | 'suspect' | 'dead' | 'left';

export interface Member {
  readonly name: string;
  readonly addr: Address;
  readonly meta: Uint8Array;
  readonly state: MemberState;
  readonly incarnation: number;
  /** Monotonic ms of the last change of `state`. */
  readonly stateChangeMs: number;
  /** Set if the member is `dead` because it has announced its stop, and not because it has failed. */
  readonly hasStopped?: true;
  /** The smoothed round-trip time of direct probes. Undefined until the first one is answered. */
  readonly rttMs: number | undefined;
}

/** A revoked host (bans.ts). */
export interface Banned {
  readonly name: string;
  /** Last known address; undefined if unknown or possibly in use by another host. */
  readonly addr: Address | undefined;
}

/** A host that is refused because its version is too old (outdated-hosts.ts). */
export interface OutdatedHost {
  readonly name: string;
  readonly addr: Address;
  /** Its version, in words if it announces none. */
  readonly version: string;
}

/** What the layer above sends inside memberlist's messages. */
export interface SwimDelegate {
  /** User state for a push/pull. */
  localState(now: number, join: boolean): Uint8Array;
  /** User messages to piggyback on a packet: at most `budget` bytes, `overhead` bytes added for each. */
  broadcasts(now: number, overhead: number, budget: number): Uint8Array[];
  /** False when `broadcasts` would return nothing. Lets an idle host sleep. */
  hasBroadcasts?(): boolean;
  /** Payload of our acks. */
  ackPayload(now: number): Uint8Array;
}

/**
 * Called when a joining host has dialled an IP address of this host that is not the announced one. The call
 * comes before the response is sent, so the listener may call `relocate`.
 */
export type ReachedListener = (now: number, ip: string) => void;

export type SwimEvent =
  | { readonly type: 'join' | 'update' | 'suspect' | 'alive' | 'dead' | 'left'; readonly member: Member }
  /**
   * A user message. `addr` is the sender's address, whose port is ephemeral if `reliable` is set. `node` is
   * the member that announced this address, or else the only member with this IP address. Neither proves who
   * sent the message.
   */
  | {
      readonly type: 'user';
      readonly bytes: Uint8Array;
      readonly addr: Address;
      readonly node: string | undefined;
      readonly reliable: boolean;
    }
  /** User state of a push/pull with the node at `addr`; `node` as for user messages. */
  | {
      readonly type: 'remote-state';
      readonly bytes: Uint8Array;
      readonly addr: Address;
      readonly node: string | undefined;
      readonly join: boolean;
    }
  | { readonly type: 'ack-payload'; readonly node: string; readonly bytes: Uint8Array }
  /** A known name was announced from another address. */
  | { readonly type: 'conflict'; readonly existing: Member; readonly other: Address }
  /** A push/pull lists another name at our own address: a second host, or this host before it was renamed. */
  | {
      readonly type: 'shared-address';
      readonly name: string;
      readonly addr: Address;
      readonly incarnation: number;
    }
  /** Result of `join`, and of every attempt to reach a seed. */
  | { readonly type: 'join-result'; readonly addr: Address; readonly error: string | undefined }
  /** Input could not be decrypted `count` times since the last such event. The latest came from `addr`. */
  | { readonly type: 'undecryptable'; readonly addr: Address; readonly count: number }
  /** A host banned by `setBans` still sends to us. The event is rate-limited. */
  | { readonly type: 'banned'; readonly name: string; readonly addr: Address }
  /** This host has begun to refuse another one. */
  | { readonly type: 'outdated-host'; readonly host: OutdatedHost }
  /** The host at `addr` has refused a push/pull, because this host is too old. `text` is its answer. */
  | { readonly type: 'outdated-self'; readonly addr: Address; readonly text: string }
  /** Our leave message was sent for the last time. */
  | { readonly type: 'leave-done' };

export interface Transmit {
  readonly to: Address;
  readonly bytes: Uint8Array;
}

/**
 * Commands for streams (TCP). Ids of dialled streams are odd; those of accepted ones are even and chosen by
 * the caller.
 */
export type StreamAction =
  | {
      readonly type: 'dial';
      readonly id: number;
      readonly to: Address;
      readonly timeoutMs: number;
      /**
       * The stream presents a token, so it may come from any address of a host that has not chosen one yet.
       */
      readonly isFromNewcomer?: true;
      readonly isEnrolment?: true;
    }
  | {
      readonly type: 'write';
      readonly id: number;
      readonly bytes: Uint8Array;
      /** For a stream without a deadline: it must fail if more than this waits for the peer to read. */
      readonly bufferMaxBytes?: number;
    }
  /** Half-close after all writes. */
  | { readonly type: 'end'; readonly id: number }
  /** Close immediately. */
  | { readonly type: 'close'; readonly id: number };

/**
 * Carries some packets and streams in place of the transport (proto/uplink). The methods return false for
 * output that the transport must perform.
 */
export interface Detour {
  takesPacket(now: number, transmit: Transmit): boolean;
  takesStream(now: number, action: StreamAction): boolean;
}

export interface SwimCounters {
  /** Keys "type:in" and "type:out" with memberlist's message names, and "drop:reason" for drops. */
  readonly counts: ReadonlyMap<string, number>;
  readonly healthScore: number;
}

export interface SwimNode {
  handleDatagram(now: number, bytes: Uint8Array, from: Address): void;
  /**
   * A peer dialled us. `id` is even and unused. `reachedAt` is the IP address that the peer dialled, if it is
   * not the one that we announce.
   */
  handleStreamOpen(now: number, id: number, from: Address, reachedAt?: string): void;
  /** Our dial succeeded. */
  handleStreamConnect(now: number, id: number): void;
  handleStreamData(now: number, id: number, bytes: Uint8Array): void;
  /** The peer half-closed (`error` undefined) or the stream failed. */
  handleStreamEnd(now: number, id: number, error: string | undefined): void;
  handleDeadline(now: number): void;
  nextDeadline(): number;

  pollTransmit(): Transmit | undefined;
  pollStream(): StreamAction | undefined;
  pollEvent(): SwimEvent | undefined;

  /** Starts a push/pull with each address. Each results in one 'join-result' event. */
  join(now: number, addresses: readonly Address[]): void;
  /** Seeds to join from now on, and again whenever none of them is alive. */
  setSeeds(now: number, seeds: readonly Address[]): void;
  /** Addresses of members known from earlier runs. Tried after the seeds while this host is alone. */
  setKnown(now: number, known: readonly Address[]): void;
  leave(now: number, reason?: LeaveReason): void;
  /** Ignores these hosts from now on. Calling it again with the same list has no effect. */
  setBans(now: number, bans: readonly Banned[]): void;
  setMeta(now: number, meta: Uint8Array): void;
  /** Changes our address to `addr`; `meta` contains the signature for it (relocation.ts). */
  relocate(now: number, addr: Address, meta: Uint8Array): void;
  /** Pings a known member once, for `overlayd ping`. Answers after `waitMs` are dropped. */
  ping(now: number, name: string, waitMs: number, onAnswer: (now: number) => void): void;
  readonly lag: Lag;
  /** Whether the lag made this host cautious at the latest input or command. */
  readonly isCautious: boolean;
  /** Sends user messages over UDP, several in a packet. Throws RangeError for one above `userPacketBytes`. */
  sendUser(now: number, to: Address, ...messages: Uint8Array[]): void;
  /** Sends one user message over TCP. */
  sendUserReliable(now: number, to: Address, bytes: Uint8Array): void;

  /** IP addresses whose latest message could not be decrypted, with the time of that message. */
  undecryptableSenders(): ReadonlyMap<string, number>;
  /** The refused hosts that have recently been seen running, by name. None of them is a live member. */
  outdatedHosts(now: number): ReadonlyMap<string, OutdatedHost>;

  readonly self: Member;
  /** Changes whenever another member changes or is forgotten. */
  readonly version: number;
  /** The names of those members since an earlier `version`, or undefined if any member may have changed. */
  changedSince(version: number | undefined): ReadonlySet<string> | undefined;
  readonly userPacketBytes: number;
  /** All known members, this one included. Dead ones and those that left are kept for half a minute. */
  members(): readonly Member[];
  member(name: string): Member | undefined;
  counters(): SwimCounters;
}

/**
 * After `leave`, other members list the node as `left`. After `stop`, they list it as `dead` and expect it
 * back.
 */
export type LeaveReason = 'leave' | 'stop';
