import { fromHex } from '../../../proto/bytes.ts';
import { canonicalHex } from '../../../proto/state/trust/revocation.ts';
import { sha256 } from '../../platform/crypto/aes-gcm.ts';

/**
 * Text forms of host keys. The fingerprint is the first 32 hex digits of a domain-separated SHA-256 over the
 * canonical key (revocation.ts), so that all encodings of a key have the same one.
 */
const DOMAIN = 'overlayd identity fingerprint v1\0';

export function identityFingerprint(keyHex: string): string {
  const hash = sha256(Buffer.concat([Buffer.from(DOMAIN), fromHex(canonicalHex(keyHex))]));
  return Buffer.from(hash).toString('hex').slice(0, 32);
}

/** The key as written in the operator's list. */
export const keyText = (keyHex: string): string => Buffer.from(keyHex, 'hex').toString('base64');

/** The key of an entry in hex. This reverses `keyText`. */
export const hexOf = ({ key }: { readonly key: string }): string =>
  Buffer.from(key, 'base64').toString('hex');
