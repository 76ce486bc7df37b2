/**
 * A signed statement about the key of a host: revoked, revoked with its name free for another key, restored,
 * or demoted. Any host can forward it.
 *
 *   u8 version 1 · u8 action (1 revoke, 2 restore, 3 forget, 4 demote) · 32 bytes key · name · stamp u64 ·
 *   32 bytes signer's key · signer's name · u8 0|4|16 · IP · port u16 · a demotion's grant ·
 *   64-byte signature
 *
 * The signature covers "overlayd revocation 1" 0 and everything before it. The stamp starts from the date in
 * ms, and is higher than in all earlier revocations of this key; the latest one is in force. It is no age
 * (revocation-ages.ts). The address is the host's last known gossip address.
 *
 * The keeper's revocations have no address. An operator's has one, or else the port 1 without an IP address.
 *
 * A revocation applies to both Ed25519 keys with the same X25519 form. They differ only in the sign bit, and
 * knowing the secret of one means knowing the other. `canonicalHex` clears the bit. Non-canonical encodings
 * are refused with their signatures (agent/platform/crypto/ed25519.ts), so there is no other way to write a
 * key.
 */
import type { Address } from '../../env.ts';
import { bytesToIp, ipToBytes } from '../../address.ts';
import { ByteReader, ByteWriter, WireError, encodeText, fromHex, toHex } from '../../bytes.ts';
import type { Signer, Verifier } from '../../signing.ts';
import { KEY_BYTES, SIGNATURE_BYTES } from '../../signing.ts';
import { NO_NETWORKS, readGrant, writeGrant } from '../grant.ts';
import type { Grant } from '../grant.ts';

/**
 * `revoke`: the key is void; `forget`: also frees the name for the next key seen; `restore`: the key is valid
 * again; `demote`: the key stays valid, but never administers again.
 */
export type RevocationAction = 'revoke' | 'restore' | 'forget' | 'demote';

export interface RevocationContent {
  readonly action: RevocationAction;
  /** The key in lower-case hex, with its sign bit unchanged (see `canonicalHex`). */
  readonly keyHex: string;
  /** The name of the host. */
  readonly name: string;
  readonly stamp: number;
  readonly addr?: Address | undefined;
  /** Marks an operator's revocation that has no address. `isOperators` covers both kinds. */
  readonly isByOperator?: boolean | undefined;
  /** A demotion has it, so that its target keeps its networks even if the admission arrives later. */
  readonly grant?: Grant | undefined;
}

export interface Revocation extends RevocationContent {
  readonly byName: string;
  readonly byKeyHex: string;
  /** The signed encoding. */
  readonly bytes: Uint8Array;
}

const VERSION = 1;
const ACTIONS: readonly RevocationAction[] = ['revoke', 'restore', 'forget', 'demote'];
const NAME_MAX_BYTES = 255;
const OPERATOR_PORT = 1;
const DOMAIN = encodeText('overlayd revocation 1\0');

/** Clears the sign bit, so that a key and its negative give the same text. */
export function canonicalHex(keyHex: string): string {
  if (keyHex.charAt(keyHex.length - 2) < '8') return keyHex;
  const last = Number.parseInt(keyHex.slice(-2), 16) & 0x7f;
  return keyHex.slice(0, -2) + last.toString(16).padStart(2, '0');
}

const encodings = new WeakMap<Revocation, string>();

/**
 * The signed encoding in hex. It is cached, because every write of the membership needs that of all
 * revocations.
 */
export const revocationHex = (revocation: Revocation): string =>
  encodings.getOrInsertComputed(revocation, () => toHex(revocation.bytes));

/** Whether the key is void while this revocation is in force. */
export const excludes = ({ action }: Pick<Revocation, 'action'>): boolean =>
  action === 'revoke' || action === 'forget';

/** Whether an operator has decided this, and not the keeper. Such a host does not join again by itself. */
export const isOperators = ({ addr, isByOperator }: Revocation): boolean =>
  addr !== undefined || isByOperator === true;

export interface Slotted {
  readonly keyHex: string;
  readonly action?: RevocationAction;
}

/**
 * The latest revocation of each slot is in force. A demotion has its own slot, so that it outlasts a
 * revocation of the key and its undoing.
 */
export const slotOf = ({ keyHex, action }: Slotted): string =>
  canonicalHex(keyHex) + (action === 'demote' ? '04' : '');

/** Key of the record that contains the revocation. */
export const revocationKey = (revocation: Slotted): Uint8Array => fromHex(slotOf(revocation));

export function signRevocation(content: RevocationContent, byName: string, signer: Signer): Revocation {
  const { action, keyHex, name, stamp, addr, grant = NO_NETWORKS } = content;
  const out = new ByteWriter(256).u8(VERSION).u8(ACTIONS.indexOf(action) + 1);
  out.raw(fromHex(keyHex)).text(name).u64(BigInt(stamp)).raw(signer.publicKey).text(byName);
  const ip = addr === undefined ? new Uint8Array(0) : ipToBytes(addr.ip)!;
  out.u8(ip.length).raw(ip);
  const port = addr?.port ?? (content.isByOperator === true ? OPERATOR_PORT : 0);
  out.u8(port >> 8).u8(port & 0xff);
  if (action === 'demote') writeGrant(out, grant);
  const body = out.finish();
  const bytes = new ByteWriter(body.length + SIGNATURE_BYTES);
  bytes.raw(body).raw(signer.sign(statementOf(body)));
  return { ...content, byName, byKeyHex: toHex(signer.publicKey), bytes: bytes.finish() };
}

/** The result does not reference the packet. Throws WireError, also for a wrong signature. */
export function openRevocation(bytes: Uint8Array, verifier: Verifier): Revocation {
  const r = new ByteReader(bytes);
  if (r.u8() !== VERSION) throw new WireError('revocation of another version');
  const action = ACTIONS[r.u8() - 1];
  if (action === undefined) throw new WireError('revocation action');
  const keyHex = toHex(r.take(KEY_BYTES));
  const name = r.text(NAME_MAX_BYTES);
  const stamp = Number(r.u64());
  if (name === '' || !Number.isSafeInteger(stamp)) throw new WireError('revocation name or stamp');
  const key = r.take(KEY_BYTES);
  const byName = r.text(NAME_MAX_BYTES);
  const place = readAddress(r);
  const role = action === 'demote' && { grant: readGrant(r) };
  const body = bytes.subarray(0, bytes.length - r.left);
  const signature = r.take(SIGNATURE_BYTES);
  if (r.left > 0) throw new WireError('bytes behind a revocation');
  if (!verifier.verify(key, statementOf(body), signature)) throw new WireError('revocation signature');
  return {
    action,
    keyHex,
    name,
    stamp,
    ...place,
    ...role,
    byName,
    byKeyHex: toHex(key),
    bytes: bytes.slice(),
  };
}

/** Whether `one` replaces `other`. With equal stamps the stricter one wins, so that all hosts agree. */
export function isLater(one: Revocation, other: Revocation): boolean {
  if (one.stamp !== other.stamp) return one.stamp > other.stamp;
  if (one.action !== other.action) return RANK[one.action] > RANK[other.action];
  return one.byKeyHex > other.byKeyHex;
}

const RANK: Readonly<Record<RevocationAction, number>> = { restore: 0, forget: 1, revoke: 2, demote: 3 };

function readAddress(r: ByteReader): Pick<RevocationContent, 'addr' | 'isByOperator'> {
  const length = r.u8();
  const ip = bytesToIp(r.take(length));
  const port = r.u8() * 256 + r.u8();
  if (ip === undefined && length > 0) throw new WireError('revocation address');
  if (ip !== undefined && port !== 0) return { addr: { ip, port } };
  return { addr: undefined, ...(port === OPERATOR_PORT && { isByOperator: true }) };
}

const statementOf = (body: Uint8Array): Uint8Array =>
  new ByteWriter(DOMAIN.length + body.length).raw(DOMAIN).raw(body).finish();
