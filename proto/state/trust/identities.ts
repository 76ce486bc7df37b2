/**
 * Decides which key belongs to which name. By default, the first key seen for a name is pinned to it. With an
 * operator's list, only the listed keys are valid. In a closed cluster only admitted keys are valid, and the
 * operator's list narrows them further. Revoked keys are never valid (revocations.ts).
 *
 * A pin also contains the lowest valid epoch, which rises with each run of the owner and with its leave
 * record. The caller stores pins on disk (`pins`, `version`), so that records of earlier runs can't be
 * replayed even after a restart. When the table is full, the oldest pin of a non-member is dropped. If all
 * are members, new names are refused.
 */
import { toHex } from '../../bytes.ts';
import type { GrantedNetworks } from '../grant.ts';
import { canonicalHex } from './revocation.ts';

export interface Pin {
  readonly name: string;
  /** Lower-case hex of the 32-byte public key. */
  readonly keyHex: string;
  /** Records of earlier epochs are void. */
  readonly minEpoch: bigint;
}

export interface ListedIdentity {
  readonly keyHex: string;
  /** May revoke others. */
  readonly isAdmin: boolean;
}

export type IdentityList = ReadonlyMap<string, ListedIdentity>;

export interface AdmittedIdentity {
  readonly keyHex: string;
  /** Milliseconds since 1970. */
  readonly admittedMs: number;
  /** The host has just lost its admission or role. It keeps both for a moment, but may not revoke. */
  readonly isInDoubt: boolean;
  /** Present for a worker. */
  readonly networks?: GrantedNetworks | undefined;
}

export type AdmittedList = ReadonlyMap<string, AdmittedIdentity>;

export interface IdentityOptions {
  /** The operator's list. If present, no other names and keys are valid. */
  readonly listed?: IdentityList | undefined;
  /** Pins from earlier runs. */
  readonly pins?: readonly Pin[];
  readonly pinsMax?: number;
}

/** Why records of a name are refused. */
export type Refusal = 'other-key' | 'unlisted' | 'revoked' | 'old-epoch' | 'too-many-names';

const PINS_MAX = 65_536;
/** Limits for reported refusals: names in total, and keys of one name. */
const REFUSED_NAMES_MAX = 1_024;
const REFUSED_KEYS_OF_NAME_MAX = 4;

export class Identities {
  readonly #self: string;
  readonly #selfHex: string;
  #listed: IdentityList | undefined;
  #admitted: AdmittedList | undefined;
  #hasAdmins = false;
  /** Oldest change first. */
  readonly #pins = new Map<string, Pin>();
  readonly #max: number;
  #names: { readonly version: number; readonly byKey: ReadonlyMap<string, string> } | undefined;
  /** Both are in canonical form. */
  readonly #revokedKeys = new Set<string>();
  readonly #demotedKeys = new Set<string>();
  /** Increases with every change that must be stored. */
  version = 0;
  /** Increases when the operator's list or the set of revoked keys may have changed. */
  rulesVersion = 0;
  /** Called when a name used a wrong or unlisted key, once for each pair. */
  onRefusedKey: (name: string, keyHex: string, why: 'other-key' | 'unlisted') => void = () => {};
  readonly #refusedKeys = new Map<string, Set<string>>();
  /** Alive, or absent for less than a day. Pins of such hosts are never dropped. */
  isMember: (name: string) => boolean = () => true;

  constructor(self: string, selfKey: Uint8Array, options: IdentityOptions) {
    this.#self = self;
    this.#selfHex = toHex(selfKey);
    this.#max = options.pinsMax ?? PINS_MAX;
    this.setListed(options.listed);
    for (const pin of options.pins ?? []) {
      const listed = this.#listed?.get(pin.name);
      if (listed === undefined || listed.keyHex === pin.keyHex) this.#pins.set(pin.name, pin);
    }
    const own = this.#pins.get(self);
    if (own?.keyHex !== this.#selfHex)
      this.#pins.set(self, { name: self, keyHex: this.#selfHex, minEpoch: 0n });
  }

  /**
   * The reason why records signed with this key for this name are refused, if any. Check before verifying the
   * signature.
   */
  check(name: string, key: Uint8Array, epoch: bigint): Refusal | undefined {
    const keyHex = toHex(key);
    const refusal = this.#keyRefusal(name, keyHex);
    if (refusal === 'other-key' || refusal === 'unlisted') this.#report(name, keyHex, refusal);
    if (refusal !== undefined) return refusal;
    const pin = this.#pins.get(name);
    if (pin === undefined) return this.#hasRoom() ? undefined : 'too-many-names';
    return epoch < pin.minEpoch ? 'old-epoch' : undefined;
  }

  /** Whether records that were accepted with this key are no longer valid. */
  isVoid(name: string, key: Uint8Array): boolean {
    return this.#keyRefusal(name, toHex(key)) !== undefined;
  }

  /** Whether a name can't have valid records with any key. Always false for this host. */
  isVoidName(name: string): boolean {
    if (name === this.#self) return false;
    return this.#isUnlisted(name) || this.isRevoked(name);
  }

  /** Call after a signature was verified. */
  accept(name: string, key: Uint8Array, epoch: bigint): void {
    const pin = this.#pins.get(name);
    const keyHex = toHex(key);
    // A different key is possible after a change of the operator's list.
    if (pin?.keyHex !== keyHex) this.#set({ name, keyHex, minEpoch: epoch });
    else if (epoch > pin.minEpoch) this.#set({ ...pin, minEpoch: epoch });
  }

  /** Pins a key that was seen by another host or in an earlier run, unless its name or the key is known. */
  recall(name: string, keyHex: string): void {
    if (this.#pins.has(name) || this.nameOf(keyHex) !== undefined) return;
    if (this.#keyRefusal(name, keyHex) === undefined && this.#hasRoom())
      this.#set({ name, keyHex, minEpoch: 0n });
  }

  /** The host left: its records up to this epoch are void. */
  retire(name: string, epoch: bigint): void {
    const pin = this.#pins.get(name);
    if (pin !== undefined && pin.minEpoch <= epoch) this.#set({ ...pin, minEpoch: epoch + 1n });
  }

  /** Whether the host itself ended this epoch. */
  isRetired(name: string, epoch: bigint): boolean {
    return this.minEpochOf(name) > epoch;
  }

  minEpochOf(name: string): bigint {
    return this.#pins.get(name)?.minEpoch ?? 0n;
  }

  keyOf(name: string): string | undefined {
    return (this.#listed?.get(name) ?? this.#admitted?.get(name) ?? this.#pins.get(name))?.keyHex;
  }

  /** The latest name of a key. A renamed host leaves a pin under each of its former names. */
  nameOf(keyHex: string): string | undefined {
    const version = this.version + this.rulesVersion;
    if (this.#names?.version !== version) {
      const pins = [...this.#pins.values()].sort((a, b) => Number(a.minEpoch - b.minEpoch));
      const byKey = new Map(pins.map((pin) => [pin.keyHex, pin.name]));
      for (const list of [this.#listed, this.#admitted])
        for (const [name, { keyHex: key }] of list ?? [])
          if (list?.get(byKey.get(key) ?? '')?.keyHex !== key) byKey.set(key, name);
      this.#names = { version, byKey: byKey.set(this.#selfHex, this.#self) };
    }
    return this.#names.byKey.get(keyHex);
  }

  get listed(): IdentityList | undefined {
    return this.#listed;
  }

  /** Sets the operator's list; undefined: the first key seen is valid. */
  setListed(listed: IdentityList | undefined): void {
    this.rulesVersion++;
    this.#listed = listed;
    this.#hasAdmins = listed !== undefined && [...listed.values()].some(({ isAdmin }) => isAdmin);
    // Start over, because refused keys may be listed now. Those that are not will be reported again.
    this.#refusedKeys.clear();
  }

  /** The members of a closed cluster; undefined in any other cluster. */
  get admitted(): AdmittedList | undefined {
    return this.#admitted;
  }

  setAdmitted(admitted: AdmittedList): void {
    this.rulesVersion++;
    this.#admitted = admitted;
    this.#refusedKeys.clear();
    // The lowest valid epoch of a replaced key does not apply to its successor.
    for (const [name, { keyHex }] of admitted) {
      const isReplaced = name !== this.#self && (this.#pins.get(name)?.keyHex ?? keyHex) !== keyHex;
      if (isReplaced && this.#pins.delete(name)) this.version++;
    }
  }

  /** Whether a host may revoke others: it must be an admin, and in a closed cluster also a member. */
  mayRevoke(name: string, keyHex: string): boolean {
    const admitted = this.#admitted?.get(name);
    if (this.#admitted !== undefined && (admitted?.keyHex !== keyHex || admitted.isInDoubt)) return false;
    return this.isAdmin(name, keyHex);
  }

  /** Whether the operator's list, if there is one, has this name and key. */
  isListed(name: string, keyHex: string): boolean {
    return this.#listed === undefined || this.#listed.get(name)?.keyHex === keyHex;
  }

  /** Whether both the host's role and the operator's list let it admit and revoke others. */
  isAdmin(name: string, keyHex: string): boolean {
    return this.networksOf(name) === undefined && this.isListedAdmin(name, keyHex);
  }

  /** undefined unless the host is a worker. */
  networksOf(name: string): GrantedNetworks | undefined {
    return this.#admitted?.get(name)?.networks;
  }

  /**
   * Without an operator's list every host is an admin. With one, its admins are, or all its hosts if it names
   * none.
   */
  isListedAdmin(name: string, keyHex: string): boolean {
    if (this.#listed === undefined) return true;
    const listed = this.#listed.get(name);
    return listed?.keyHex === keyHex && (listed.isAdmin || !this.#hasAdmins);
  }

  /** Marks a key as revoked or restored. */
  setRevoked(keyHex: string, isRevoked: boolean): void {
    this.rulesVersion++;
    if (isRevoked) this.#revokedKeys.add(canonicalHex(keyHex));
    else this.#revokedKeys.delete(canonicalHex(keyHex));
  }

  /** A checkpoint ends the mark, and the host's role then comes only from the list of members. */
  setDemoted(keyHex: string, isDemoted: boolean): void {
    if (isDemoted) this.#demotedKeys.add(canonicalHex(keyHex));
    else this.#demotedKeys.delete(canonicalHex(keyHex));
  }

  isDemotedKey(keyHex: string): boolean {
    return this.#demotedKeys.has(canonicalHex(keyHex));
  }

  isRevokedKey(keyHex: string): boolean {
    return this.#revokedKeys.size > 0 && this.#revokedKeys.has(canonicalHex(keyHex));
  }

  isRevoked(name: string): boolean {
    if (this.#revokedKeys.size === 0) return false;
    const keyHex = this.keyOf(name);
    return keyHex !== undefined && this.isRevokedKey(keyHex);
  }

  /** The valid key of a name; undefined if it is unknown or revoked. */
  usableKeyOf(name: string): string | undefined {
    return this.isVoidName(name) ? undefined : this.keyOf(name);
  }

  /**
   * Drops the pins of a host, also under its former names, so that the next keys are pinned. False for
   * unknown pairs, listed names and this host.
   */
  forget(name: string, keyHex: string): boolean {
    if (name === this.#self || this.#listed?.has(name) === true) return false;
    const pin = this.#pins.get(name);
    if (pin === undefined || canonicalHex(pin.keyHex) !== canonicalHex(keyHex)) return false;
    for (const each of this.#pins.values()) {
      if (each.keyHex !== pin.keyHex || each.name === this.#self) continue;
      this.#pins.delete(each.name);
      this.#refusedKeys.delete(each.name);
    }
    this.version++;
    return true;
  }

  /**
   * Drops the pins of names that are neither admitted nor revoked. A closed cluster refuses their records
   * anyway.
   */
  dropUnusedPins(): void {
    for (const { name, keyHex } of this.#pins.values()) {
      if (name === this.#self || this.#admitted?.has(name) !== false || this.isRevokedKey(keyHex)) continue;
      this.#pins.delete(name);
      this.version++;
    }
  }

  pins(): Iterable<Pin> {
    return this.#pins.values();
  }

  /** Refused keys by name. */
  refusedKeys(): ReadonlyMap<string, ReadonlySet<string>> {
    return this.#refusedKeys;
  }

  #keyRefusal(name: string, keyHex: string): Exclude<Refusal, 'old-epoch' | 'too-many-names'> | undefined {
    if (this.isRevokedKey(keyHex)) return 'revoked';
    if (this.#isUnlisted(name)) return 'unlisted';
    return (this.keyOf(name) ?? keyHex) === keyHex ? undefined : 'other-key';
  }

  #isUnlisted(name: string): boolean {
    if (this.#admitted === undefined) return this.#listed !== undefined && !this.#listed.has(name);
    const admitted = this.#admitted.get(name);
    return admitted === undefined || !this.isListed(name, admitted.keyHex);
  }

  #set(pin: Pin): void {
    if (!this.#pins.delete(pin.name) && this.#pins.size >= this.#max) {
      const absent = this.#absent();
      if (absent !== undefined) this.#pins.delete(absent);
    }
    this.#pins.set(pin.name, pin);
    this.version++;
  }

  #hasRoom(): boolean {
    return this.#pins.size < this.#max || this.#absent() !== undefined;
  }

  #absent(): string | undefined {
    for (const name of this.#pins.keys()) if (name !== this.#self && !this.isMember(name)) return name;
    return undefined;
  }

  #report(name: string, keyHex: string, why: 'other-key' | 'unlisted'): void {
    let keys = this.#refusedKeys.get(name);
    if (keys === undefined) {
      if (this.#refusedKeys.size >= REFUSED_NAMES_MAX) return;
      keys = new Set();
      this.#refusedKeys.set(name, keys);
    }
    if (keys.has(keyHex) || keys.size >= REFUSED_KEYS_OF_NAME_MAX) return;
    keys.add(keyHex);
    this.onRefusedKey(name, keyHex, why);
  }
}
