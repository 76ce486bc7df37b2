/**
 * A signed statement that a key belongs to a cluster under a name. Any host can forward it.
 *
 *   u8 version 1 · u8 flags · 16-byte cluster id · 32-byte key · name · stamp u64 · 4-byte invitation id ·
 *   32-byte inviter's key · 32-byte signer's key · a worker's grant · 64-byte signature
 *
 * The signature covers "overlayd admission 1" 0 and everything before it. The stamp is in milliseconds
 * since 1970. The inviter differs from the signer only if another issuer of a reusable token admitted the
 * host.
 */
import { ByteReader, ByteWriter, WireError, encodeText, fromHex, toHex } from '../bytes.ts';
import { KEY_BYTES, SIGNATURE_BYTES } from '../signing.ts';
import type { Signer, Verifier } from '../signing.ts';
import { readGrant, writeGrant } from '../state/grant.ts';
import type { Grant } from '../state/grant.ts';
import { concat } from '../tunnel/crypto.ts';
import type { Host } from './interface.ts';

export const ADMISSION_FLAG = {
  founder: 1,
  /**
   * Until 0.10.0: on the founder's admission, this makes a host of 0.8.0 encrypt new networks. The bit must
   * stay reserved afterwards.
   */
  encrypted: 2,
  /**
   * The host was a member already. It is admitted again because its inviter is being revoked or demoted, or
   * with a new name or role.
   */
  repeated: 4,
  /** The host joined with an ephemeral token, and is removed automatically when it is gone. */
  ephemeral: 8,
  /** The admission has a grant. */
  worker: 16,
  /** On the founder's admission: new networks are not encrypted by default. */
  unencrypted: 32,
  /** On the founder's admission: the networks of the hosts' configurations are encrypted by default. */
  encryptsConfigured: 64,
} as const;

export interface AdmissionContent extends Host {
  readonly flags: number;
  readonly clusterId: string;
  readonly stamp: number;
  readonly invitationId?: string | undefined;
  readonly inviterKeyHex?: string | undefined;
  /** Present for a worker. */
  readonly grant?: Grant | undefined;
}

export interface Admission extends AdmissionContent {
  readonly inviterKeyHex: string;
  readonly byKeyHex: string;
  /** The signed encoding. */
  readonly hex: string;
}

export const CLUSTER_ID_BYTES = 16;
export const NO_INVITATION = '00000000';
const VERSION = 1;
const NAME_MAX_BYTES = 128;
/** The last millisecond that a date can express. */
const TIME_MAX_MS = 8.64e15;
const DOMAIN = encodeText('overlayd admission 1\0');

/** Throws WireError if the content is invalid. */
export function signAdmission(content: AdmissionContent, signer: Signer): Admission {
  const { clusterId, keyHex, name, stamp, invitationId, inviterKeyHex, grant } = content;
  const flags = content.flags | (grant === undefined ? 0 : ADMISSION_FLAG.worker);
  const out = new ByteWriter().u8(VERSION).u8(flags).raw(fromHex(clusterId)).raw(fromHex(keyHex));
  out.text(name).u64(BigInt(Math.min(stamp, TIME_MAX_MS)));
  out.raw(fromHex(invitationId ?? NO_INVITATION));
  out.raw(inviterKeyHex === undefined ? signer.publicKey : fromHex(inviterKeyHex)).raw(signer.publicKey);
  if (grant !== undefined) writeGrant(out, grant);
  return decodeAdmission(out.raw(signer.sign(concat(DOMAIN, out.finish()))).finish());
}

/** Throws WireError, also for a wrong signature. */
export function openAdmission(bytes: Uint8Array, verifier: Verifier): Admission {
  const admission = decodeAdmission(bytes);
  const statement = concat(DOMAIN, bytes.subarray(0, -SIGNATURE_BYTES));
  if (!verifier.verify(fromHex(admission.byKeyHex), statement, bytes.subarray(-SIGNATURE_BYTES)))
    throw new WireError('admission signature');
  return admission;
}

/**
 * Does not verify the signature, so use it only for data that this host has signed or stored. Throws
 * WireError.
 */
export function decodeAdmission(bytes: Uint8Array): Admission {
  const r = new ByteReader(bytes);
  if (r.u8() !== VERSION) throw new WireError('admission of another version');
  const flags = r.u8();
  const clusterId = toHex(r.take(CLUSTER_ID_BYTES));
  const keyHex = readKey(r);
  const name = readName(r);
  const stamp = readTime(r);
  const id = toHex(r.take(4));
  const inviterKeyHex = readKey(r);
  const byKeyHex = readKey(r);
  const role = (flags & ADMISSION_FLAG.worker) !== 0 && { grant: readGrant(r) };
  if (r.left !== SIGNATURE_BYTES) throw new WireError('admission length');
  const invitationId = id === NO_INVITATION ? undefined : id;
  return {
    flags,
    clusterId,
    keyHex,
    name,
    stamp,
    invitationId,
    inviterKeyHex,
    byKeyHex,
    ...role,
    hex: toHex(bytes),
  };
}

/** Whether this is the admission with which a founder starts a cluster. */
export const isFounding = ({ flags, keyHex, byKeyHex }: Admission): boolean =>
  (flags & ADMISSION_FLAG.founder) !== 0 && keyHex === byKeyHex;

export const isNodeName = (name: string): boolean => /^[A-Za-z0-9._-]{1,128}$/.test(name);

export const readKey = (r: ByteReader): string => toHex(r.take(KEY_BYTES));

export function readName(r: ByteReader): string {
  const name = r.text(NAME_MAX_BYTES);
  if (!isNodeName(name)) throw new WireError('node name');
  return name;
}

export function readTime(r: ByteReader): number {
  const ms = Number(r.u64());
  if (ms > TIME_MAX_MS) throw new WireError('time out of range');
  return ms;
}
