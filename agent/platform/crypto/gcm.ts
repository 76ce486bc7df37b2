import { createCipheriv, createDecipheriv } from 'node:crypto';
import type { CipherKey } from 'node:crypto';

/** AES-GCM by OpenSSL, synchronous (NIST SP 800-38D): 12-byte nonces, a 16-byte tag after the ciphertext. */
export type GcmName = 'aes-128-gcm' | 'aes-192-gcm' | 'aes-256-gcm';

const TAG_BYTES = 16;

export function gcmEncrypt(
  name: GcmName,
  key: CipherKey,
  nonce: Uint8Array,
  aad: Uint8Array,
  plain: Uint8Array,
): Uint8Array {
  const cipher = createCipheriv(name, key, nonce, { authTagLength: TAG_BYTES });
  cipher.setAAD(aad);
  const text = cipher.update(plain);
  cipher.final();
  return Buffer.concat([text, cipher.getAuthTag()]);
}

/** Undefined if authentication fails. */
export function gcmDecrypt(
  name: GcmName,
  key: CipherKey,
  nonce: Uint8Array,
  aad: Uint8Array,
  encrypted: Uint8Array,
): Uint8Array | undefined {
  if (encrypted.length < TAG_BYTES) return undefined;
  const end = encrypted.length - TAG_BYTES;
  const decipher = createDecipheriv(name, key, nonce, { authTagLength: TAG_BYTES });
  decipher.setAAD(aad);
  decipher.setAuthTag(encrypted.subarray(end));
  const plain = decipher.update(encrypted.subarray(0, end));
  try {
    decipher.final();
  } catch {
    return undefined;
  }
  return plain;
}
