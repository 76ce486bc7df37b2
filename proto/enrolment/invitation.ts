/**
 * The public part of a token, which all members know so that any of them can list and cancel it.
 *
 *   u8 flags (1 reusable, 2 closed, 4 ephemeral, 8 worker) · 4-byte id · expiry u64 ·
 *   32-byte inviter's key · u8 n · n × 32-byte issuer's key · the networks of a worker
 *
 * The expiry is in milliseconds since 1970. Any administrator may set "closed", which is final.
 * A reusable invitation with the expiry `NEVER_MS` is ephemeral, also without that flag.
 */
import { ByteReader, ByteWriter, WireError, fromHex, toHex } from '../bytes.ts';
import type { Address } from '../env.ts';
import { networksText, readNetworks } from '../state/grant.ts';
import type { GrantedNetworks } from '../state/grant.ts';
import type { Secret } from '../tunnel/secret.ts';
import { readKey, readTime } from './admission.ts';
import { ISSUERS_MAX } from './token.ts';

export interface Invitation {
  readonly id: string;
  readonly isReusable: boolean;
  /** The token admits ephemeral hosts. It is also reusable. */
  readonly isEphemeral: boolean;
  /** Present if the token admits workers. */
  readonly networks?: GrantedNetworks | undefined;
  readonly isClosed: boolean;
  readonly expiresMs: number;
  readonly inviterKeyHex: string;
  readonly issuerKeys: readonly string[];
  /** Known to the issuers only, and not part of the encoding. */
  readonly secret?: Secret | undefined;
  /** The key to revoke when the token is used. Known to the inviter only, and not part of the encoding. */
  readonly replaces?: string | undefined;
  /** Known to the inviter only, like `replaces`. Absent if the token has a forwarded port. */
  readonly addresses?: readonly Address[] | undefined;
}

/** The longest lifetime of a token that is not ephemeral. */
export const TTL_MAX_MS = 90 * 24 * 3_600_000;
/** The expiry of a token that is valid until it is cancelled: the end of the year 9999. */
export const NEVER_MS = 253_402_300_799_000;
const REUSABLE = 1;
const CLOSED = 2;
const EPHEMERAL = 4;
const WORKER = 8;

export function encodeInvitation(invitation: Invitation): Uint8Array {
  const { id, isReusable, isEphemeral, isClosed, expiresMs, inviterKeyHex, issuerKeys, networks } =
    invitation;
  const out = new ByteWriter();
  out.u8(
    (isReusable ? REUSABLE : 0) |
      (isClosed ? CLOSED : 0) |
      (isEphemeral ? EPHEMERAL : 0) |
      (networks ? WORKER : 0),
  );
  out.raw(fromHex(id)).u64(BigInt(expiresMs)).raw(fromHex(inviterKeyHex)).u8(issuerKeys.length);
  for (const keyHex of issuerKeys) out.raw(fromHex(keyHex));
  if (networks !== undefined) out.text(networksText(networks));
  return out.finish();
}

/** Ignores bytes at the end, which later versions may add. Throws WireError. */
export function decodeInvitation(bytes: Uint8Array): Invitation {
  const r = new ByteReader(bytes);
  const flags = r.u8();
  const id = toHex(r.take(4));
  const expiresMs = readTime(r);
  const inviterKeyHex = readKey(r);
  const count = r.u8();
  if (count === 0 || count > ISSUERS_MAX) throw new WireError('number of issuers');
  const issuerKeys = Array.from({ length: count }, () => readKey(r));
  const isReusable = (flags & REUSABLE) !== 0;
  const isEphemeral = isReusable && ((flags & EPHEMERAL) !== 0 || expiresMs === NEVER_MS);
  const isClosed = (flags & CLOSED) !== 0;
  const role = (flags & WORKER) !== 0 && { networks: readNetworks(r) };
  return { id, isReusable, isEphemeral, ...role, isClosed, expiresMs, inviterKeyHex, issuerKeys };
}
