import type { Counters } from '../counters.ts';
import type { Address, Rng } from '../env.ts';
import { setNewest } from '../maps.ts';
import type { Keyring } from '../memberlist/keyring.ts';
import { below } from '../rng.ts';
import type { SecretKey } from '../secret-key.ts';
import { ENCRYPTION_OVERHEAD_BYTES, openBlock } from '../memberlist/encrypted-block.ts';
import type { Aead, Opener, Encryptor } from '../memberlist/encrypted-block.ts';
import type { StreamParserOptions } from '../memberlist/stream-parser.ts';
import { WireError } from '../memberlist/wire-error.ts';
import { FloodGuard } from './flood-guard.ts';
import type { SwimEvent } from './interface.ts';
import type { Members } from './member-table.ts';
import { addressKey } from './peer.ts';

/**
 * Chooses gossip keys for sending, and decrypts received messages.
 *
 * A message to a member is encrypted with the first key of our keyring that the member is known to hold. An
 * overlayd host announces the fingerprints of its keys. Any other node is assumed to hold the key of its last
 * message. If nothing is known, the base key is used (memberlist/keyring.ts). Hosts can therefore rotate keys
 * in any order without losing messages. A message that can't be decrypted is counted and never answered.
 */
export type EncryptionMode =
  /** Gossip is not encrypted. */
  | 'off'
  /** Accepts and sends only encrypted messages. With an empty keyring, nothing is sent. */
  | 'required'
  /**
   * Accepts both, and encrypts for members that are known to hold a key. For enabling encryption in a running
   * cluster.
   */
  | 'transition';

export interface EncryptionDeps {
  readonly aead: Aead;
  /** Shared with the key rotation: changes take effect at once. */
  readonly keyring: Keyring;
  /** May change at any time. */
  readonly mode: EncryptionMode;
  /** Fingerprints that a member with this meta announces; undefined if it doesn't announce any. */
  readonly announcedKeys: (meta: Uint8Array) => readonly string[] | undefined;
}

interface EncryptionParts {
  readonly rng: Rng;
  readonly counts: Counters;
  readonly events: { push(event: SwimEvent): void };
  readonly table: Members;
  readonly label: Uint8Array;
  /** Limits the number of addresses whose last key is remembered. */
  readonly maxMembers: number;
}

/** The reason why a host without a gossip key does not join. */
export const NO_KEY_YET = 'this host has no gossip key yet';

const NO_BYTES = new Uint8Array(0);
/** Minimum time between two log events, however many packets fail. */
const REPORT_EVERY_MS = 60_000;
const UNDECRYPTABLE_SENDERS_MAX = 64;

export class Encryption {
  readonly overheadBytes = ENCRYPTION_OVERHEAD_BYTES;
  readonly #deps: EncryptionDeps;
  readonly #parts: EncryptionParts;
  /**
   * Counts packets only. Their source can be forged, so they must not block streams from that host
   * (StreamGate).
   */
  readonly #packetFloods = new FloodGuard();
  /** Fingerprint of the last key used by each address, from packets and streams that were decrypted. */
  readonly #lastKeys = new Map<string, string>();
  /** Caches the key that was chosen for a member's meta, until the keyring changes. */
  readonly #choices = new WeakMap<Uint8Array, { version: number; key: SecretKey | undefined }>();
  readonly #undecryptable = new Map<string, number>();
  #unreported = 0;
  #reportedMs = -Infinity;

  constructor(deps: EncryptionDeps, parts: EncryptionParts) {
    this.#deps = deps;
    this.#parts = parts;
    // Create these counters at 0, so that monitoring sees the first increase.
    for (const reason of ['packet-undecryptable', 'stream-undecryptable'])
      parts.counts.add(`drop:${reason}`, 0);
  }

  get isRequired(): boolean {
    return this.#deps.mode === 'required';
  }

  /** Encryption is required, but this host has no key yet. */
  get isSilent(): boolean {
    return this.isRequired && this.#deps.keyring.isEmpty;
  }

  /** See SwimNode.undecryptableSenders. */
  get undecryptableSenders(): ReadonlyMap<string, number> {
    return this.#undecryptable;
  }

  /** Returns undefined if the message is to be sent unencrypted. */
  encryptorFor(to: Address): Encryptor | undefined {
    const key = this.#keyFor(to);
    return key === undefined ? this.#asPlaintext() : this.encryptorWith(key);
  }

  /** Uses the base key, which a host is most likely to hold if it is new or has been away for a long time. */
  baseEncryptor(): Encryptor | undefined {
    const { keyring } = this.#deps;
    return keyring.isEmpty ? this.#asPlaintext() : this.encryptorWith(keyring.base);
  }

  /** A random one of the operator's other keys, for a host that has never received the base key. */
  fallbackKey(): SecretKey | undefined {
    const { keyring } = this.#deps;
    const keys = keyring.keys.filter(
      (key) => key !== keyring.base && keyring.originOf(key.fingerprint) !== 'rotated',
    );
    return keys.length === 0 ? undefined : keys[below(this.#parts.rng, keys.length)];
  }

  encryptorWith(key: SecretKey): Encryptor {
    this.#parts.counts.add('seal:out');
    return { aead: this.#deps.aead, key, version: 1, nonce: () => this.#nonce() };
  }

  /**
   * Returns the function that decrypts a packet from this address. That function throws WireError
   * 'undecryptable', or 'muted' without trying if the source has sent too many undecryptable packets.
   */
  packetOpener(now: number, from: Address): Opener {
    return (block, aad) => {
      // Never mute a member. Otherwise packets with its forged source address could cut it off.
      const isMember = this.#parts.table.atExactly(from) !== undefined;
      if (!isMember && this.#packetFloods.isMuted(now, from.ip))
        throw new WireError('muted', 'too many undecryptable packets');
      try {
        const { plain } = this.#open(block, aad, addressKey(from));
        this.#undecryptable.delete(from.ip);
        return plain;
      } catch (error) {
        if (!(error instanceof WireError)) throw error;
        // Encrypted packets have no marker, so this one may be unencrypted.
        if (!this.isRequired) {
          this.#parts.counts.add('seal:clear-in');
          return block;
        }
        if (!this.isSilent) this.#packetFloods.failed(now, from.ip);
        this.reportUndecryptable(now, from);
        throw error;
      }
    };
  }

  /**
   * `peer` is the address that the other side announces, if known. `onKey` is called with the key that it
   * used.
   */
  streamOptions(peer: Address | undefined, onKey: (key: SecretKey) => void): StreamParserOptions {
    return {
      isEncryptionRequired: this.isRequired,
      encryptLabel: this.#parts.label,
      open: (block, aad) => {
        const { plain, key } = this.#open(block, aad, peer && addressKey(peer));
        onKey(key);
        return plain;
      },
    };
  }

  /** The announced address of the member that has this IP, if there is exactly one. */
  memberAddr(from: Address): Address | undefined {
    return this.#parts.table.at(from)?.addr;
  }

  /** Reports undecryptable input from this address, at a limited rate. */
  reportUndecryptable(now: number, from: Address): void {
    if (this.isSilent) return;
    setNewest(this.#undecryptable, from.ip, now, UNDECRYPTABLE_SENDERS_MAX);
    this.#unreported += 1;
    if (now - this.#reportedMs < REPORT_EVERY_MS) return;
    this.#parts.events.push({ type: 'undecryptable', addr: from, count: this.#unreported });
    this.#reportedMs = now;
    this.#unreported = 0;
  }

  #open(block: Uint8Array, aad: Uint8Array, from: string | undefined): { plain: Uint8Array; key: SecretKey } {
    const { aead, keyring } = this.#deps;
    const opened = openBlock(aead, keyring.keys, aad, block);
    this.#parts.counts.add('seal:in');
    if (from !== undefined) this.#learn(from, opened.key.fingerprint);
    return opened;
  }

  #learn(from: string, fingerprint: string): void {
    if (this.#lastKeys.get(from) !== fingerprint)
      setNewest(this.#lastKeys, from, fingerprint, this.#parts.maxMembers);
  }

  #keyFor(to: Address): SecretKey | undefined {
    const { keyring } = this.#deps;
    const meta = this.#parts.table.atExactly(to)?.meta ?? NO_BYTES;
    const announced = this.#announcedOf(meta);
    if (announced !== 'unknown') return announced ?? (this.isRequired ? keyring.base : undefined);
    const last = keyring.find(this.#lastKeys.get(addressKey(to)) ?? '');
    return last ?? (this.isRequired ? keyring.base : undefined);
  }

  /**
   * The first of our keys that the meta announces. Returns undefined if it announces none of them, and
   * 'unknown' if the node does not announce keys at all.
   */
  #announcedOf(meta: Uint8Array): SecretKey | undefined | 'unknown' {
    const { keyring, announcedKeys } = this.#deps;
    const cached = this.#choices.get(meta);
    if (cached?.version === keyring.version) return cached.key;
    const announced = announcedKeys(meta);
    if (announced === undefined) return 'unknown';
    const key = keyring.keys.find(({ fingerprint }) => announced.includes(fingerprint));
    this.#choices.set(meta, { version: keyring.version, key });
    return key;
  }

  #nonce(): Uint8Array {
    const { rng } = this.#parts;
    return new Uint8Array(Uint32Array.of(rng.u32(), rng.u32(), rng.u32()).buffer);
  }

  #asPlaintext(): undefined {
    this.#parts.counts.add('seal:clear-out');
    return undefined;
  }
}
