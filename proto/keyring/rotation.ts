import type { Rng } from '../env.ts';
import { WireError } from '../bytes.ts';
import { KeyPlan } from './key-plan.ts';
import type { KeyOrigin, Keyring } from '../memberlist/keyring.ts';
import { decodeOperation } from './operation.ts';
import type { KeyAction, KeyOperation } from './operation.ts';
import { GONE_FOR_MS, RecentPrimaries } from './recent-primaries.ts';
import type { KeyHolder } from './recent-primaries.ts';
import { KeyRecords } from './key-records.ts';
import type { KeyringRecord, RecordWrite } from './key-records.ts';
import type { SavedRing } from './saved-ring.ts';
import { FINGERPRINT_BYTES, SecretKey } from '../secret-key.ts';
import { unwrapKey } from './wrap.ts';
import type { KeyringCrypto } from './wrap.ts';

/**
 * Rotates gossip keys without a coordinator, in clusters with an operator's keyring. Closed clusters use
 * cluster-ring.ts instead.
 *
 * Hosts publish operations on keys (add, use, remove) as records (operation.ts). The latest operation for
 * each key forms the plan (key-plan.ts). Each host follows the plan by itself:
 *
 * 1. It adds a planned key as soon as one of its own keys decrypts it.
 * 2. It makes that key primary when all live members announce it.
 * 3. It deletes a removed or rotated key when no member seen within the last day encrypts with it.
 *
 * When the interval is over, the live member whose name sorts first proposes a new key with the operation
 * "use". If it doesn't, the others follow in order, each a little later. Of two proposals the later stamp
 * wins, and the other key is deleted like any rotated one. An operator's keys are never deleted
 * automatically, because new hosts have no others.
 *
 * Any member can publish operations, so three rules keep one member from blocking the others. A key that no
 * live member holds is not waited for. A stamp far ahead of all known ones counts only for a key that most
 * members hold. No operation removes the last operator key.
 *
 * The class does no I/O, and uses no wall clock. Call `step` after changes of records or members, and every
 * few seconds.
 */
export interface RotationOptions {
  readonly self: string;
  /** The time between automatic rotations. Infinity disables them. */
  readonly intervalMs: number;
  readonly rng: Rng;
  readonly crypto: KeyringCrypto;
  readonly saved?: SavedRing | undefined;
}

export interface RotationView {
  /** The other overlayd members. */
  readonly members: readonly KeyHolder[];
  readonly records: readonly KeyringRecord[];
}

export interface KeyStatus {
  readonly fingerprint: string;
  readonly bits: number;
  readonly origin: KeyOrigin;
  /** primary: encrypts; next: will become primary; held: only decrypts; leaving: will be deleted. */
  readonly state: 'primary' | 'next' | 'held' | 'leaving';
  /** The live members that lack this key, sorted by name. */
  readonly missing: readonly string[];
  /** Members that encrypt with it, alive or gone for less than a day, sorted. */
  readonly primaryOf: readonly string[];
}

export type KeyCommandError = 'unknown' | 'primary' | 'last' | 'full';

/** After its start, a host proposes no key for this long, so that it can join and learn the plan first. */
const SETTLE_MS = 30_000;
/**
 * Before it proposes a key, a host waits `TURN_MS` for each live member whose name sorts first, up to `TURNS`
 * of them.
 */
const TURN_MS = 60_000;
const TURNS = 8;
/**
 * How long a rotated key still decrypts after all members have switched. No packet or stream takes that long.
 */
const DRAIN_MS = 60_000;
const NEW_KEY_WORDS = 8;
/**
 * How far a stamp may be ahead of the known ones, which is enough for years of missed rotations. Without a
 * limit, a member could use the highest stamp, which no operation could then override.
 */
const STAMPS_AHEAD = 2 ** 12;
/**
 * Limit for keys announced by one host, so that it can't displace those of others. No real plan has that
 * many.
 */
const OPERATIONS_OF_HOST_MAX = 256;

export class Rotation {
  readonly keyring: Keyring;
  intervalMs: number;
  readonly #options: RotationOptions;
  readonly #plan = new KeyPlan();
  readonly #primaries = new RecentPrimaries();
  readonly #records: KeyRecords;
  readonly #operations = new WeakMap<Uint8Array, { readonly operation: KeyOperation | undefined }>();
  /**
   * Keys restored from an earlier run. This run doesn't know which absent hosts have them as their primary.
   */
  readonly #inherited = new Set<string>();
  #startMs: number | undefined;
  #primary: string;
  /** When `#primary` became the primary key. This is before the start if it happened in an earlier run. */
  #primarySinceMs = 0;
  /** Since when all live members encrypt with the desired key; Infinity if some don't. */
  #settledSinceMs = Infinity;
  #isRenewalDue: boolean;
  /** Keys that live members announce. */
  #announced: ReadonlySet<string> = new Set();

  constructor(keyring: Keyring, options: RotationOptions) {
    this.intervalMs = options.intervalMs;
    this.keyring = keyring;
    this.#options = options;
    this.#records = new KeyRecords(keyring, this.#plan, options);
    this.#primary = keyring.primary.fingerprint;
    this.#isRenewalDue = options.saved?.isRenewalDue ?? false;
    for (const { fingerprint, isMine, ...planned } of options.saved?.planned ?? []) {
      this.#plan.merge(fingerprint, planned);
      if (isMine) this.#records.claim(fingerprint);
      this.#inherited.add(fingerprint);
    }
  }

  /** Re-evaluates everything. Returns the changes to our keyring records. */
  step(now: number, { members, records }: RotationView): RecordWrite[] {
    if (this.#startMs === undefined) {
      this.#startMs = now;
      this.#primarySinceMs = now - (this.#options.saved?.primaryAgeMs ?? 0);
    }
    this.#primaries.update(now, members);
    const live = members.filter(({ isLive, keys }) => isLive && keys.length > 0);
    this.#announced = new Set(live.flatMap(({ keys }) => keys));
    const operations = this.#absorb(now, records, live);
    this.#takeIn(operations, live);
    this.#switchPrimary(live);
    this.#dropOld(now, live);
    if (this.keyring.primary.fingerprint !== this.#primary) {
      this.#primary = this.keyring.primary.fingerprint;
      this.#primarySinceMs = now;
      this.#settledSinceMs = Infinity;
    }
    this.#propose(now, live);
    const isSettled = now - this.#startMs >= SETTLE_MS;
    return this.#records.writes(operations, isSettled ? live : undefined);
  }

  /**
   * Requests a new key as soon as possible, because a host that must be excluded knows the present one. Store
   * the request before confirming it, because it may be executed only after a restart. Returns false if
   * rotation is off.
   */
  renew(): boolean {
    if (this.intervalMs === Infinity) return false;
    this.#isRenewalDue = true;
    return true;
  }

  /** Keys of a host that will not return can be deleted. */
  forgetHost(name: string): void {
    this.#primaries.forget(name);
  }

  /** An operator adds a key for all hosts. */
  add(key: SecretKey): KeyCommandError | undefined {
    const { fingerprint } = key;
    if (this.keyring.find(fingerprint) === undefined && !this.#hold(key, 'hand')) return 'full';
    const planned = this.#plan.get(fingerprint);
    if (planned === undefined || planned.action === 'remove') this.#order(fingerprint, 'add', false);
    return undefined;
  }

  /** All hosts encrypt with this key once all hold it. */
  use(fingerprint: string): KeyCommandError | undefined {
    if (this.keyring.find(fingerprint) === undefined) return 'unknown';
    if ((this.#desired ?? this.#primary) === fingerprint) return undefined;
    this.#order(fingerprint, 'use', this.keyring.originOf(fingerprint) === 'rotated');
    return undefined;
  }

  /** All hosts delete this key once nobody encrypts with it. */
  remove(fingerprint: string): KeyCommandError | undefined {
    if (this.keyring.find(fingerprint) === undefined) return 'unknown';
    if ((this.#desired ?? this.#primary) === fingerprint) return 'primary';
    if (this.#isLastOperatorKey(fingerprint)) return 'last';
    this.#order(fingerprint, 'remove', this.keyring.originOf(fingerprint) === 'rotated');
    return undefined;
  }

  /**
   * Returns a function that undoes a later `renew`, or a command about this key. Call it before the next
   * `step`.
   */
  snapshot(fingerprint = ''): () => void {
    const restoreKeys = this.keyring.snapshot();
    const planned = this.#plan.get(fingerprint);
    const isMine = this.#records.isMine(fingerprint);
    const isRenewalDue = this.#isRenewalDue;
    return () => {
      restoreKeys();
      this.#records.release(fingerprint);
      if (planned !== undefined) this.#plan.merge(fingerprint, planned);
      if (isMine) this.#records.claim(fingerprint);
      this.#isRenewalDue = isRenewalDue;
    };
  }

  status(members: readonly KeyHolder[]): KeyStatus[] {
    const live = members.filter(({ isLive }) => isLive);
    return this.keyring.keys.map(({ fingerprint, bits }) => {
      const missing = live.filter(({ keys }) => !keys.includes(fingerprint)).map(({ name }) => name);
      return {
        fingerprint,
        bits,
        origin: this.keyring.originOf(fingerprint)!,
        state: this.#stateOf(fingerprint),
        missing: missing.sort(),
        primaryOf: this.#primaries.of(fingerprint),
      };
    });
  }

  /** The state to store: everything except the keys in the operator's file. */
  saved(now: number): SavedRing {
    const { keyring } = this;
    const planned = Array.from(this.#plan.all, ([fingerprint, plan]) => {
      return { fingerprint, ...plan, isMine: this.#records.isMine(fingerprint) };
    });
    const keys = keyring.keys.flatMap((key) => {
      const origin = keyring.originOf(key.fingerprint);
      return origin === undefined || origin === 'file' ? [] : [{ key, origin }];
    });
    const primaryAgeMs = Math.max(0, now - this.#primarySinceMs);
    const base = keyring.base.fingerprint;
    const isRenewalDue = this.#isRenewalDue;
    return { keys, planned, primary: this.#primary, base, primaryAgeMs, isRenewalDue };
  }

  #stateOf(fingerprint: string): KeyStatus['state'] {
    if (this.#plan.isRemoved(fingerprint)) return 'leaving';
    if (this.keyring.primary.fingerprint === fingerprint) return 'primary';
    if (this.#desired === fingerprint) return 'next';
    return this.keyring.originOf(fingerprint) === 'rotated' ? 'leaving' : 'held';
  }

  #order(fingerprint: string, action: KeyAction, isRotated: boolean): void {
    this.#plan.merge(fingerprint, { action, isRotated, stamp: this.#plan.nextStamp });
    this.#records.claim(fingerprint);
  }

  /**
   * The key that all hosts should use; undefined: the one from the key files. A key that nobody holds is
   * ignored.
   */
  get #desired(): string | undefined {
    return this.#plan.desired((fingerprint) => {
      return this.keyring.find(fingerprint) !== undefined || this.#announced.has(fingerprint);
    });
  }

  /** Newcomers have only keys from operators, so removing the last one would lock them out. */
  #isLastOperatorKey(fingerprint: string): boolean {
    const given = this.keyring.fingerprints.filter((held) => {
      return this.keyring.originOf(held) !== 'rotated' && !this.#plan.isRemoved(held);
    });
    return given.length === 1 && given[0] === fingerprint;
  }

  /**
   * Merges the records into the plan. Malformed and implausible ones are skipped, but checked again at the
   * next step.
   */
  #absorb(now: number, records: readonly KeyringRecord[], live: readonly KeyHolder[]): Ordered[] {
    const read = records.flatMap((record) => {
      // Skip a record whose key is not a fingerprint, because the plan and the stored state could not hold
      // it.
      if (record.fingerprint.length !== 2 * FINGERPRINT_BYTES) return [];
      const operation = this.#read(record.value);
      return operation === undefined ? [] : [{ record, operation }];
    });
    const ordered = latestOfEach(read, this.#options.self);
    // Merge in ascending order, so that a long series of operations doesn't count as one jump far ahead.
    ordered.sort((a, b) => a.operation.stamp - b.operation.stamp);
    return ordered.filter(({ record: { fingerprint, owner }, operation }) => {
      if (!this.#isCredible(now, fingerprint, operation, live)) return false;
      const isNew = this.#plan.merge(fingerprint, operation);
      if (isNew && owner !== this.#options.self) this.#records.disclaim(fingerprint);
      return true;
    });
  }

  /** Decodes each value once. Values never change. */
  #read(value: Uint8Array): KeyOperation | undefined {
    return this.#operations.getOrInsertComputed(value, () => ({ operation: readOperation(value) })).operation;
  }

  #isCredible(
    now: number,
    fingerprint: string,
    { action, stamp }: KeyOperation,
    live: readonly KeyHolder[],
  ): boolean {
    if (action === 'remove' && this.#isLastOperatorKey(fingerprint)) return false;
    if (stamp < this.#plan.nextStamp + STAMPS_AHEAD) return true;
    // A stamp this far ahead is genuine if this host was away for a very long time. Accept it for an unknown
    // key that most members hold, once we have run long enough to know the plan.
    const isNew = this.keyring.find(fingerprint) === undefined && this.#plan.get(fingerprint) === undefined;
    if (!isNew || now - (this.#startMs ?? now) < SETTLE_MS) return false;
    return 2 * live.filter(({ keys }) => keys.includes(fingerprint)).length > live.length;
  }

  #takeIn(operations: readonly Ordered[], live: readonly KeyHolder[]): void {
    for (const { record, operation } of operations) {
      const { fingerprint } = record;
      if (this.keyring.find(fingerprint) !== undefined || !this.#isWanted(fingerprint, live)) continue;
      const key = unwrapKey(this.#options.crypto, this.keyring, fingerprint, operation.wraps);
      if (key !== undefined) this.#hold(key, operation.isRotated ? 'rotated' : 'hand');
    }
  }

  /** Superseded rotated keys are no longer added, unless some member still encrypts with them. */
  #isWanted(fingerprint: string, live: readonly KeyHolder[]): boolean {
    const planned = this.#plan.get(fingerprint);
    if (planned === undefined || planned.action === 'remove') return false;
    const desired = this.#desired;
    // A key planned after the desired one is wanted too, because its record may arrive before any host
    // announces it.
    const isDesired =
      desired === undefined || desired === fingerprint || this.#plan.isAfter(fingerprint, desired);
    if (!planned.isRotated || (planned.action === 'use' && isDesired)) return true;
    return live.some(({ keys }) => keys[0] === fingerprint);
  }

  #switchPrimary(live: readonly KeyHolder[]): void {
    const wanted = this.#nextPrimary();
    if (wanted === undefined || wanted === this.keyring.primary.fingerprint) return;
    if (live.every(({ keys }) => keys.includes(wanted))) this.keyring.use(wanted);
  }

  #nextPrimary(): string | undefined {
    const desired = this.#desired;
    if (desired !== undefined && this.keyring.find(desired) !== undefined) return desired;
    // The primary was removed on the other side of a partition, without a successor.
    if (!this.#plan.isRemoved(this.keyring.primary.fingerprint)) return undefined;
    return this.keyring.fingerprints.find((fingerprint) => !this.#plan.isRemoved(fingerprint));
  }

  #dropOld(now: number, live: readonly KeyHolder[]): void {
    const primary = this.keyring.primary.fingerprint;
    const desired = this.#desired ?? primary;
    // All members have switched, so nobody chooses an older key any more.
    const isSettled = desired === primary && live.every(({ keys }) => keys[0] === primary);
    this.#settledSinceMs = isSettled ? Math.min(this.#settledSinceMs, now) : Infinity;
    const isDrained = now - this.#settledSinceMs >= Math.min(DRAIN_MS, this.intervalMs / 2);
    for (const fingerprint of this.keyring.fingerprints) {
      if (fingerprint === primary || fingerprint === desired) continue;
      const isSuperseded = isDrained && this.keyring.originOf(fingerprint) === 'rotated';
      if (!isSuperseded && !this.#plan.isRemoved(fingerprint)) continue;
      if (this.#primaries.of(fingerprint).length > 0 || this.#mayBeMissed(now, fingerprint)) continue;
      this.keyring.remove(fingerprint);
      this.#inherited.delete(fingerprint);
      // Keep removals, because the key file may still contain the key. Rotated keys can be forgotten.
      if (!this.#plan.isRemoved(fingerprint)) this.#records.release(fingerprint);
    }
  }

  /**
   * Whether an absent host may still have this key as its primary without our knowledge, because it went down
   * before our restart. A key that an operator removed is not kept for that reason.
   */
  #mayBeMissed(now: number, fingerprint: string): boolean {
    if (!this.#inherited.has(fingerprint) || this.#plan.isRemoved(fingerprint)) return false;
    return now - (this.#startMs ?? now) < Math.min(GONE_FOR_MS, 2 * this.intervalMs);
  }

  #propose(now: number, live: readonly KeyHolder[]): void {
    const { self, rng, crypto } = this.#options;
    const { intervalMs } = this;
    // A requested renewal waits until rotation is on again.
    if (intervalMs === Infinity) return;
    // Wait until all hosts use the last proposal. A newer one would only delay that.
    if ((this.#desired ?? this.#primary) !== this.#primary) return;
    const turn = Math.min(TURNS, live.filter(({ name }) => name < self).length);
    const dueMs = this.#primarySinceMs + intervalMs + turn * Math.min(TURN_MS, intervalMs / TURNS);
    if ((now < dueMs && !this.#isRenewalDue) || now - this.#startMs! < SETTLE_MS) return;
    const words = Uint32Array.from({ length: NEW_KEY_WORDS }, () => rng.u32());
    const key = new SecretKey(new Uint8Array(words.buffer), crypto.sha256);
    if (this.#hold(key, 'rotated')) {
      this.#order(key.fingerprint, 'use', true);
      // The cleared flag is stored together with the key, so that a restart doesn't repeat the renewal.
      this.#isRenewalDue = false;
    }
    this.#switchPrimary(live);
    this.#primary = this.keyring.primary.fingerprint;
    this.#primarySinceMs = now;
    this.#settledSinceMs = Infinity;
  }

  /** If the ring is full, deletes the oldest rotated key. */
  #hold(key: SecretKey, origin: KeyOrigin): boolean {
    if (this.keyring.add(key, origin)) return true;
    const desired = this.#desired;
    const old = this.keyring.fingerprints.filter((fingerprint) => {
      return this.keyring.originOf(fingerprint) === 'rotated' && fingerprint !== desired;
    });
    const stampOf = (fingerprint: string): number => this.#plan.get(fingerprint)?.stamp ?? 0;
    const [oldest] = old.sort((a, b) => stampOf(a) - stampOf(b));
    return oldest !== undefined && this.keyring.remove(oldest) && this.keyring.add(key, origin);
  }
}

interface Ordered {
  readonly record: KeyringRecord;
  readonly operation: KeyOperation;
}

function readOperation(value: Uint8Array): KeyOperation | undefined {
  try {
    return decodeOperation(value);
  } catch (error) {
    if (error instanceof WireError) return undefined;
    throw error;
  }
}

/**
 * The latest operations of each other host, by stamp, then by fingerprint, so that all hosts consider the
 * same ones.
 */
function latestOfEach(operations: readonly Ordered[], self: string): Ordered[] {
  const byOwner = new Map<string, Ordered[]>();
  for (const operation of operations)
    byOwner.getOrInsertComputed(operation.record.owner, () => []).push(operation);
  return [...byOwner].flatMap(([owner, ofOwner]) => {
    if (owner === self || ofOwner.length <= OPERATIONS_OF_HOST_MAX) return ofOwner;
    const latest = ofOwner.sort(
      (a, b) =>
        b.operation.stamp - a.operation.stamp || (a.record.fingerprint < b.record.fingerprint ? 1 : -1),
    );
    return latest.slice(0, OPERATIONS_OF_HOST_MAX);
  });
}
