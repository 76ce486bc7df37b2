import { createHash, createSecretKey, hkdfSync } from 'node:crypto';
import type { KeyObject } from 'node:crypto';
import type { SecretKey } from '../../../proto/secret-key.ts';
import type { Aead } from '../../../proto/memberlist/encrypted-block.ts';
import { gcmDecrypt, gcmEncrypt } from './gcm.ts';
import type { GcmName } from './gcm.ts';

/**
 * Cipher and hash functions for protocol code: synchronous OpenSSL, AES-GCM by key size (NIST SP 800-38D).
 */
const ALGORITHM: Readonly<Record<number, GcmName>> = {
  128: 'aes-128-gcm',
  192: 'aes-192-gcm',
  256: 'aes-256-gcm',
};

interface Prepared {
  readonly algorithm: GcmName;
  readonly key: KeyObject;
}

/** Creating a key object is expensive, so keep it for reuse. */
const prepared = new WeakMap<SecretKey, Prepared>();

export const aesGcm: Aead = {
  encrypt(key, nonce, aad, plain) {
    const { algorithm, key: object } = prepare(key);
    return gcmEncrypt(algorithm, object, nonce, aad, plain);
  },
  open(key, nonce, aad, encrypted) {
    const { algorithm, key: object } = prepare(key);
    return gcmDecrypt(algorithm, object, nonce, aad, encrypted);
  },
};

export function sha256(bytes: Uint8Array): Uint8Array {
  return createHash('sha256').update(bytes).digest();
}

/** HKDF-SHA256 (RFC 5869) without salt. */
export function hkdf(secret: Uint8Array, info: string, lengthBytes: number): Uint8Array {
  return new Uint8Array(hkdfSync('sha256', secret, new Uint8Array(0), info, lengthBytes));
}

function prepare(key: SecretKey): Prepared {
  return prepared.getOrInsertComputed(key, () => ({
    algorithm: ALGORITHM[key.bits]!,
    key: createSecretKey(key.reveal()),
  }));
}
