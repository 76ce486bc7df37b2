/**
 * Decides which gossip keys a member of a closed cluster holds, and which one it encrypts with.
 *
 * A key is *fit* if it was created in this cluster, by a host that knew the same revocations as this host.
 * Only fit keys are sent, accepted or made primary, so a revoked host never holds a fit key. The newest fit
 * key becomes primary when all live members announce it, or after a time limit. The other keys are deleted a
 * little later.
 *
 * Any member may create a key, when it has no fit one or when the rotation interval is over. Members take
 * turns in the order of their names. If several create one, the newest key wins everywhere.
 *
 * Keys are never written to a record, and none is encrypted under another one, so an old key reveals no later
 * key. A host that missed a key asks for it (key-requests.ts), so old keys need not be kept for absent hosts.
 */
import type { Rng } from '../env.ts';
import { WAITS } from '../lag.ts';
import { RING_MAX } from '../memberlist/keyring.ts';
import type { Keyring } from '../memberlist/keyring.ts';
import { SecretKey } from '../secret-key.ts';
import type { Sha256 } from '../secret-key.ts';
import { CLUSTER_KEY_BYTES, GENERATION_MAX, isNewer } from './cluster-key.ts';
import type { ClusterKey } from './cluster-key.ts';
import type { KeyHolder } from './recent-primaries.ts';
import type { KeyStatus } from './rotation.ts';

/**
 * During an adoption (`init --adopt`), how the cluster gossiped before: unencrypted (`open`), or with an
 * operator's keyring. That gossip is accepted until the adoption ends.
 */
export type Adoption = 'open' | 'keyring';

export interface SavedClusterRing {
  /** The primary first. */
  readonly keys: readonly ClusterKey[];
  /** The age of the newest key. */
  readonly ageMs: number;
  readonly adoption: Adoption | undefined;
}

export interface ClusterRingOptions {
  readonly self: string;
  /** The time between automatic rotations. Infinity disables them. */
  readonly intervalMs: number;
  readonly rng: Rng;
  readonly sha256: Sha256;
}

export interface ClusterView {
  /** The basis of fit keys; undefined before this host is admitted. */
  readonly basis: string | undefined;
  /** Whether this host is admitted. */
  readonly isMember: boolean;
  /** All other admitted hosts, including those that are down. */
  readonly members: readonly KeyHolder[];
  /** See proto/lag.ts. */
  readonly isCautious?: boolean;
}

/** The factor for the waits after a revocation. */
export const slowdownOf = ({ isCautious }: ClusterView): number =>
  isCautious === true ? WAITS.newKey.cautious.factor : 1;

/** How long a new key waits for members that do not announce it. */
const WAIT_MS = { adoption: 60_000, revocation: 20_000, partition: 20_000, rotation: 600_000 } as const;
/** How long a replaced key still decrypts. */
const DRAIN_MS = { rotated: 60_000, other: 10_000 } as const;
/** Before it creates a key, a host waits this long for each live member whose name sorts before its own. */
const TURN_MS = { unfit: 1_000, rotation: 60_000 } as const;
/** The further wait while a member announces an unknown key. Every host would have to fetch a second key. */
const FETCH_MS = 5_000;
const ROTATION_TURNS = 8;
/**
 * After its start, a host delays an overdue rotation for this long, because another member may already have
 * done it.
 */
const SETTLE_MS = 30_000;

export class ClusterRing {
  intervalMs: number;
  /** Increases with every change that must be stored. */
  version = 0;
  readonly keyring: Keyring;
  readonly #options: ClusterRingOptions;
  readonly #startMs: number;
  /** The primary first. */
  #keys: readonly ClusterKey[] = [];
  /** When to delete replaced keys, by fingerprint. */
  readonly #deleteMs = new Map<string, number>();
  #adoption: Adoption | undefined;
  #adoptionEndMs = Infinity;
  #newestSinceMs: number;
  /** The newest fit key, once the wait for other members is over. */
  #inUse: ClusterKey | undefined;
  #waitingSinceMs = Infinity;
  #unfitSinceMs = Infinity;
  /** A member that this host cannot gossip with has the key for which this host waits. */
  #isApart = false;

  /** Replaces the contents of `keyring`, and keeps them up to date. */
  constructor(now: number, keyring: Keyring, saved: SavedClusterRing, options: ClusterRingOptions) {
    this.intervalMs = options.intervalMs;
    this.keyring = keyring;
    this.#options = options;
    this.#startMs = now;
    this.#newestSinceMs = now - saved.ageMs;
    this.#adoption = saved.adoption;
    this.#set(saved.keys);
  }

  /** Undefined unless an adoption is in progress. */
  get adoption(): Adoption | undefined {
    return this.#adoption;
  }

  /** Call every second, and after `give` and `take`. */
  step(now: number, view: ClusterView): void {
    if (this.#newest(view) === undefined) this.#unfitSinceMs = Math.min(this.#unfitSinceMs, now);
    if (view.isMember && this.#isKeyDue(now, view)) this.#make(now, view);
    const newest = this.#newest(view);
    if (newest === undefined) return;
    this.#unfitSinceMs = Infinity;
    if (newest !== this.#inUse) this.#switchTo(now, newest, view);
    else {
      // Delete keys that are no longer fit. One may have been fit only briefly, until a revocation was
      // undone.
      for (const { key, basis } of this.#keys)
        if (basis !== view.basis && !this.#deleteMs.has(key.fingerprint))
          this.#deleteMs.set(key.fingerprint, now + DRAIN_MS.other);
    }
    const kept = this.#keys.filter((held, index) => {
      return index === 0 || held === newest || now < (this.#deleteMs.get(held.key.fingerprint) ?? Infinity);
    });
    if (kept.length < this.#keys.length) this.#set(kept);
    if (this.#adoption !== undefined && now >= this.#adoptionEndMs) {
      this.#adoption = undefined;
      this.#set(this.#keys);
    }
  }

  /**
   * The fit keys, for a member that agrees with this host about the revoked keys. If there is none, one is
   * created at once, because a joining host cannot wait for this host's turn. A cautious host does that only
   * for a newcomer, because all members would have to fetch a second key.
   */
  give(now: number, view: ClusterView, isWelcome = false): ClusterKey[] {
    const mayMake = view.isMember && (isWelcome || view.isCautious !== true);
    if (mayMake && this.#newest(view) === undefined) this.#make(now, view);
    return this.#keys.filter(({ basis }) => basis === view.basis);
  }

  /** Adds the fit keys that are newer than all keys here. `from` is the member that has offered them. */
  take(now: number, offered: readonly ClusterKey[], view: ClusterView, from?: string): void {
    const newest = this.#newest(view);
    for (const key of offered)
      if (key.basis === view.basis && (newest === undefined || isNewer(key, newest))) this.#add(now, key);
    const isFromDown = view.members.some(({ name, isLive }) => name === from && !isLive);
    const lacksPrimary = !offered.some(({ key }) => key.fingerprint === this.#keys[0]?.key.fingerprint);
    if (isFromDown && lacksPrimary && this.#newest(view) !== this.#inUse) this.#isApart = true;
  }

  status(view: ClusterView): KeyStatus[] {
    const live = view.members.filter(({ isLive }) => isLive);
    const newest = this.#newest(view);
    const namesOf = (holders: readonly KeyHolder[]): string[] => holders.map(({ name }) => name).sort();
    return this.#keys.map((held, index) => {
      const { fingerprint, bits } = held.key;
      return {
        fingerprint,
        bits,
        origin: held.basis === '' ? 'file' : 'rotated',
        state: index === 0 ? 'primary' : held === newest ? 'next' : 'leaving',
        missing: namesOf(live.filter(({ keys }) => !keys.includes(fingerprint))),
        primaryOf: namesOf(live.filter(({ keys }) => keys[0] === fingerprint)),
      };
    });
  }

  /** The live members, this host included, that may still accept a key that a revoked host knows. */
  oldKeyHolders(view: ClusterView): string[] {
    const fit = this.#keys.flatMap(({ key, basis }) => (basis === view.basis ? key.fingerprint : []));
    const others = view.members.filter(
      ({ isLive, keys }) => isLive && keys.some((key) => !fit.includes(key)),
    );
    return [...(this.isRenewing(view) ? [this.#options.self] : []), ...others.map(({ name }) => name)].sort();
  }

  /** True while this host holds no key, or a key that a revoked host may know. */
  isRenewing({ basis }: ClusterView): boolean {
    return this.#keys.length === 0 || this.#keys.some((held) => held.basis !== basis);
  }

  saved(now: number): SavedClusterRing {
    return { keys: this.#keys, ageMs: Math.max(0, now - this.#newestSinceMs), adoption: this.#adoption };
  }

  #newest({ basis }: ClusterView): ClusterKey | undefined {
    let newest: ClusterKey | undefined;
    for (const held of this.#keys)
      if (held.basis === basis && (newest === undefined || isNewer(held, newest))) newest = held;
    return newest;
  }

  #isKeyDue(now: number, view: ClusterView): boolean {
    const { self } = this.#options;
    const newest = this.#newest(view);
    if (newest !== undefined && now < this.#newestSinceMs + this.intervalMs) return false;
    const turn = view.members.filter(({ name, isLive }) => isLive && name < self).length;
    if (newest === undefined) {
      const isUnknown = (key: string): boolean => this.keyring.find(key) === undefined;
      const isComing = turn > 0 && view.members.some(({ isLive, keys }) => isLive && keys.some(isUnknown));
      return (
        now >= this.#unfitSinceMs + (turn * TURN_MS.unfit + (isComing ? FETCH_MS : 0)) * slowdownOf(view)
      );
    }
    if (newest !== this.#inUse || now - this.#startMs < SETTLE_MS) return false;
    const turnMs = Math.min(TURN_MS.rotation, this.intervalMs / ROTATION_TURNS);
    return now >= this.#newestSinceMs + this.intervalMs + Math.min(turn, ROTATION_TURNS) * turnMs;
  }

  #make(now: number, view: ClusterView): void {
    const { basis } = view;
    if (basis === undefined) return;
    const { rng, sha256 } = this.#options;
    const words = Uint32Array.from({ length: CLUSTER_KEY_BYTES / 4 }, () => rng.u32());
    const key = new SecretKey(new Uint8Array(words.buffer), sha256);
    const generation = Math.min(GENERATION_MAX, (this.#newest(view)?.generation ?? 0) + 1);
    this.#add(now, { key, basis, generation });
  }

  /** If the ring is full, the oldest key other than the primary is dropped. */
  #add(now: number, added: ClusterKey): void {
    if (this.keyring.find(added.key.fingerprint) !== undefined) return;
    const isFull = this.#keys.length >= RING_MAX;
    this.#set([...this.#keys.filter((_, index) => !isFull || index !== 1), added]);
    this.#newestSinceMs = now;
  }

  #switchTo(now: number, newest: ClusterKey, view: ClusterView): void {
    const live = view.members.filter(({ isLive }) => isLive);
    // An adoption also waits for hosts that are down, because one that misses the key needs a token to
    // rejoin.
    const awaited = this.#adoption === undefined ? live : view.members;
    const isEverywhere = awaited.every(({ keys }) => keys.includes(newest.key.fingerprint));
    this.#waitingSinceMs = Math.min(this.#waitingSinceMs, now);
    if (!isEverywhere && now < this.#waitingSinceMs + this.#waitMs(view)) return;
    this.#waitingSinceMs = Infinity;
    this.#isApart = false;
    this.#inUse = newest;
    const others = this.#keys.filter((held) => held !== newest);
    const drainEndMs = (isRotated: boolean): number => {
      if (live.length === 0) return now;
      if (isRotated) return now + Math.min(DRAIN_MS.rotated, this.intervalMs / 2);
      return now + DRAIN_MS.other * (view.isCautious === true ? WAITS.replacedKey.cautious.factor : 1);
    };
    for (const { key, basis, generation } of others) {
      // A key of the same generation was not rotated out. It lost against one that was created at the same
      // time.
      const isRotated = basis === view.basis && generation < newest.generation;
      const before = this.#deleteMs.get(key.fingerprint) ?? Infinity;
      this.#deleteMs.set(key.fingerprint, Math.min(before, drainEndMs(isRotated)));
    }
    this.#deleteMs.delete(newest.key.fingerprint);
    this.#adoptionEndMs = Math.min(this.#adoptionEndMs, drainEndMs(false));
    if (this.#keys[0] !== newest) this.#set([newest, ...others]);
  }

  #waitMs(view: ClusterView): number {
    if (this.#adoption !== undefined) return WAIT_MS.adoption;
    if (this.isRenewing(view)) return WAIT_MS.revocation * slowdownOf(view);
    return this.#isApart ? WAIT_MS.partition : WAIT_MS.rotation;
  }

  #set(keys: readonly ClusterKey[]): void {
    this.#keys = keys;
    this.keyring.replace(keys.map(({ key }) => key));
    for (const fingerprint of this.#deleteMs.keys())
      if (this.keyring.find(fingerprint) === undefined) this.#deleteMs.delete(fingerprint);
    this.version++;
  }
}
