import type { Banned, SwimDelegate } from '../swim/interface.ts';
import type { GrantedNetworks } from './grant.ts';

/**
 * The interface of the replicated state. Each host writes its own logs, all hosts read them, and memberlist's
 * user messages carry them.
 *
 * Terms used in this directory:
 *
 * - Scope: 0 for records that concern the whole cluster, and otherwise the VNI of a network.
 * - Interest: a host's record that it wants the records of a network's scope.
 * - Log: the records that one host, the owner, has written in one scope. Only the owner changes them.
 * - Epoch: a number that grows with each start of the owner. Within an epoch, each write takes the next
 *   sequence number.
 * - Marker: a record with which the owner declares its log complete, so that records of earlier epochs can be
 *   deleted.
 * - Block: consecutive records of a log under one signature of the owner.
 * - Digest: the sum of the hashes of a log's live records. The root of a scope combines the digests of its
 *   logs.
 * - Claim: one owner's record for a key. Several owners may claim a key, and all readers choose the same
 *   winner.
 *
 * The state does no I/O: call a `handle` method or a command, poll until undefined, then sleep until
 * `nextDeadline`.
 */
export const TABLE = {
  vtep: 1,
  interest: 2,
  network: 3,
  endpoint: 4,
  service: 5,
  ipClaim: 6,
  keyring: 7,
  networkGone: 10,
  revocation: 12,
  range: 13,
  rangeReplica: 14,
  admission: 15,
  invitation: 16,
  removal: 17,
  aliases: 20,
  policyNames: 21,
  reservedSubnets: 22,
  checkpointVote: 24,
  storedRules: 25,
  unshared: 26,
  publicAddresses: 27,
  absentHost: 28,
  configuredEncryption: 29,
  serviceAddress: 30,
  reservedAddresses: 31,
} as const;
export type Table = (typeof TABLE)[keyof typeof TABLE];

export interface StateRecord {
  readonly scope: number;
  readonly owner: string;
  readonly table: Table;
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly hlc: bigint;
}

/** A message to a member, by name; `reliable` ones go over TCP. */
export interface StateTransmit {
  readonly to: string;
  readonly bytes: Uint8Array;
  readonly reliable: boolean;
}

/** The visible claims on (scope, table, key) may have changed. The key is lower-case hex. */
export interface StateChange {
  readonly scope: number;
  readonly table: Table;
  readonly keyHex: string;
  /** The hosts whose claims these are. Only scope 0 names them, because all hosts may claim one key there. */
  readonly owners?: ReadonlySet<string>;
}

/** A visible claim on a key by one owner. */
export interface Claim {
  readonly owner: string;
  /** The owner is dead, but its hold time has not expired. Loses to any live claim. */
  readonly held: boolean;
  readonly value: Uint8Array;
  readonly hlc: bigint;
}

export interface NamedVni {
  readonly name: string;
  readonly vni: number;
}

/** What the members of a closed cluster may do, by their names. In any other cluster, no host is a worker. */
export interface MemberRights {
  isWorker(host: string): boolean;
  /** undefined unless the host is a worker. */
  networksOf(host: string): GrantedNetworks | undefined;
  mayUseNetwork(host: string, name: string): boolean;
  /** The VNIs of a worker's networks, sorted. undefined if the host may use all networks. */
  vnisOf(host: string): readonly number[] | undefined;
  mayUseVni(host: string, vni: number): boolean;
  /** Includes those that are down. */
  allAdministrators(): string[];
}

export interface StateNode {
  /** Readers see only the records that their owner may write (trust/rights.ts), and all of this host. */
  readonly rights: MemberRights;
  /** The epoch of this host's records. It rises if another host knows a later one. */
  readonly epoch: bigint;
  /**
   * Called after every command, so that the driver can poll for output. Writers therefore don't need to
   * flush.
   */
  onWrite?: (() => void) | undefined;
  /** Supplies the data that memberlist's messages carry for the state layer. */
  readonly delegate: SwimDelegate;
  /** The date in ms since 1970, for timestamps that other hosts will check (trust/cluster-clock.ts). */
  readonly clock: { read(): number };

  /**
   * Writes or replaces an own record. Writes are batched for 20 ms. Throws RangeError if a limit is exceeded.
   */
  put(now: number, scope: number, table: Table, key: Uint8Array, value: Uint8Array): void;
  delete(now: number, scope: number, table: Table, key: Uint8Array): void;

  /** Signs a leave record, after which all hosts remove our records at once. Call before leaving. */
  announceLeave(now: number): void;
  /** Announces all our records again under a new epoch. Call when this host joins again after a leave. */
  renew(now: number): void;

  /** A user message from the member `from`, with 0xD7 as its first byte. */
  handleMessage(now: number, from: string, bytes: Uint8Array): void;
  /** The user state of a push/pull. */
  handleRemoteState(now: number, from: string, bytes: Uint8Array): void;
  handleAckPayload(now: number, from: string, bytes: Uint8Array): void;
  /** Membership changes. `epoch` is from the member's Meta; undefined if it doesn't run the state layer. */
  handleMemberAlive(now: number, name: string, epoch: bigint | undefined): void;
  handleMemberDead(now: number, name: string): void;
  handleMemberLeft(now: number, name: string): void;
  handleDeadline(now: number): void;
  nextDeadline(): number;

  pollTransmit(): StateTransmit | undefined;
  pollChange(): StateChange | undefined;

  /** The visible claims on one key, best first (`orderClaims` in log/store.ts), by default of all owners. */
  claims(scope: number, table: Table, keyHex: string, owners?: Iterable<string>): readonly Claim[];
  /** All visible records of a table in a scope. */
  records(scope: number, table: Table): Iterable<StateRecord>;
  /** Scopes (VNIs) of the networks that this host is attached to, from its own interest records. */
  interests(): ReadonlySet<number>;
  /** Live owners with an interest record for the scope that counts, us included. */
  interested(scope: number): readonly string[];
  /** The live hosts that are no workers. */
  administrators(): readonly string[];
  /** Tells the rights which VNI each known network has. */
  setNetworkVnis(now: number, networks: readonly NamedVni[]): void;
  /** Revoked hosts, which membership must ignore. Returns the same list as long as nothing changes. */
  bans(): readonly Banned[];
  /** The signed notice that tells a revoked host why it is ignored. */
  noticeFor(name: string): Uint8Array | undefined;
  /** 64-bit root of a scope, for tests. Equal roots mean equal state. */
  root(scope: number): bigint;
  counters(): ReadonlyMap<string, number>;
}

/** A new epoch skips this many numbers, because the sessions of address pools count up from the last one. */
export const EPOCH_GAP = 1_000n;
