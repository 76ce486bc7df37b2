/**
 * Stores the keys of encrypted sessions outside the core's memory, and gives the core handles for them. With
 * OpenSSL, a handle is the address of a cipher context that is created here and used only by the packet
 * thread. With node:crypto, it is an index into a buffer that both threads share.
 */
import { loadOpenSsl } from '../../../platform/io/openssl.ts';

export type CipherName = 'openssl' | 'node';

export interface SessionKeyPair {
  /** Both keys have 32 bytes. */
  readonly encryptKey: Uint8Array;
  readonly decryptKey: Uint8Array;
}

export interface Handles {
  readonly encrypt: number;
  readonly decrypt: number;
}

export const KEY_PAIR_BYTES = 64;
const KEY_BYTES = KEY_PAIR_BYTES / 2;

/** Returns the fastest cipher implementation that this Node.js build provides. */
export function bestCipher(): CipherName {
  return loadOpenSsl() === undefined ? 'node' : 'openssl';
}

/** The first OpenSSL version that uses the vector AES instructions of newer processors. */
const FAST_OPENSSL = '3.1';

export function openSslDescription(version: string): string {
  const isFast = version.localeCompare(FAST_OPENSSL, 'en', { numeric: true }) >= 0;
  return `AES-256-GCM by OpenSSL ${version}${isFast ? '' : ', which takes more CPU than that of Node.js 24'}`;
}

export class SessionKeys {
  readonly name: CipherName;
  readonly shared: SharedArrayBuffer;
  readonly #block: Uint8Array;
  readonly #contexts = new Map<number, Handles>();

  /** Describes the cipher implementation for the user. */
  get description(): string {
    return this.name === 'openssl'
      ? openSslDescription(process.versions.openssl)
      : 'AES-256-GCM by node:crypto, slower';
  }

  /** `sessions` is the size of the core's session table. */
  constructor(name: CipherName, sessions: number) {
    this.name = name;
    this.shared = new SharedArrayBuffer(name === 'node' ? sessions * KEY_PAIR_BYTES : 0);
    this.#block = new Uint8Array(this.shared);
  }

  /**
   * Stores the keys for a slot of the core's session table until `remove` is called, and returns their
   * handles.
   */
  add(session: number, { encryptKey, decryptKey }: SessionKeyPair): Handles {
    const handles =
      this.name === 'openssl'
        ? createContexts(encryptKey, decryptKey)
        : this.#storeShared(session, encryptKey, decryptKey);
    this.#contexts.set(session, handles);
    return handles;
  }

  /** Erases a session's keys. Call this only when no packet thread uses them any more. */
  remove(session: number): void {
    const handles = this.#contexts.get(session);
    if (handles === undefined) return;
    this.#contexts.delete(session);
    if (this.name === 'openssl') {
      loadOpenSsl()?.free(handles.encrypt);
      loadOpenSsl()?.free(handles.decrypt);
    } else {
      this.#block.fill(0, session * KEY_PAIR_BYTES, (session + 1) * KEY_PAIR_BYTES);
    }
  }

  removeAll(): void {
    for (const session of this.#contexts.keys()) this.remove(session);
  }

  #storeShared(session: number, encryptKey: Uint8Array, decryptKey: Uint8Array): Handles {
    if (encryptKey.length !== KEY_BYTES || decryptKey.length !== KEY_BYTES) {
      throw new RangeError('a session key must have 32 bytes');
    }
    this.#block.set(encryptKey, session * KEY_PAIR_BYTES);
    this.#block.set(decryptKey, session * KEY_PAIR_BYTES + KEY_BYTES);
    // Handles start at 1, because the core uses 0 for a rejected job.
    return { encrypt: session + 1, decrypt: session + 1 };
  }
}

function createContexts(encryptKey: Uint8Array, decryptKey: Uint8Array): Handles {
  const openSsl = loadOpenSsl();
  if (openSsl === undefined) throw new Error('OpenSSL is not available');
  const encrypt = openSsl.encryptor(encryptKey);
  try {
    return { encrypt, decrypt: openSsl.opener(decryptKey) };
  } catch (error) {
    openSsl.free(encrypt);
    throw error;
  }
}
