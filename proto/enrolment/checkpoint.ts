/**
 * A checkpoint replaces the admissions and revocations up to its stamp with the keys that still matter. This
 * file has its format, compaction.ts computes it, and checkpoints.ts makes the members agree on it.
 *
 *   content: number varint · stamp u64 · n × (name · stamp u64 · first admission) ·
 *            n × revoked key · n × invitation id 4 ·
 *            only with roles: n × (index of a root varint · grant) · n × demoted key
 *   votes:   n × (32-byte key · 64-byte signature)
 *
 * Each n is a varint, and the content and each admission start with their length. A vote is a signature of
 * "overlayd checkpoint 1" 0 and the SHA-256 of the content. Two hosts may have different votes for one
 * checkpoint.
 */
import { ByteReader, ByteWriter, WireError, encodeText, fromHex, toHex } from '../bytes.ts';
import { SIGNATURE_BYTES } from '../signing.ts';
import type { Signer, Verifier } from '../signing.ts';
import { readGrant, writeGrant } from '../state/grant.ts';
import type { Grant } from '../state/grant.ts';
import { concat } from '../tunnel/crypto.ts';
import type { TunnelCrypto } from '../tunnel/crypto.ts';
import { decodeAdmission, readKey, readName, readTime } from './admission.ts';
import type { Admission } from './admission.ts';
import type { Host } from './interface.ts';

/** A key that needs no chain of admissions any more. A revocation still excludes it. */
export interface Root extends Host {
  /** The stamp of the admission that gave the key its name. */
  readonly stamp: number;
  /** The first admission of the key, with its flags, inviter and invitation. */
  readonly origin: Admission;
  /** Present for a worker. */
  readonly grant?: Grant | undefined;
}

export interface CheckpointContent {
  /** The first checkpoint of a cluster has the number 1. */
  readonly number: number;
  /** Admissions and revocations up to this stamp are dropped, and refused when they arrive again. */
  readonly stamp: number;
  readonly roots: readonly Root[];
  /** The canonical keys whose revocation is dropped, although a later admission or revocation names them. */
  readonly revoked: readonly string[];
  /** The canonical keys that are demoted, unless the checkpoint drops them. */
  readonly demoted: readonly string[];
  /** The ids of the closed invitations that are dropped. */
  readonly closedInvitations: ReadonlySet<string>;
}

export interface Checkpoint extends CheckpointContent {
  /** Of the content, in hex. */
  readonly hash: string;
  /** The signatures of the members that agreed, by key. */
  readonly votes: ReadonlyMap<string, Uint8Array>;
}

const INVITATION_ID_BYTES = 4;
const DOMAIN = encodeText('overlayd checkpoint 1\0');

export function newCheckpoint(crypto: TunnelCrypto, content: CheckpointContent): Checkpoint {
  return { ...content, hash: toHex(crypto.hash(encodeContent(content))), votes: new Map() };
}

const encodings = new WeakMap<Checkpoint, string>();

/** The encoding in hex. It is cached, because every write of the membership needs it. */
export const checkpointHex = (checkpoint: Checkpoint): string =>
  encodings.getOrInsertComputed(checkpoint, () => toHex(encodeCheckpoint(checkpoint)));

function encodeCheckpoint(checkpoint: Checkpoint): Uint8Array {
  const out = new ByteWriter().bytes(encodeContent(checkpoint)).varint(checkpoint.votes.size);
  for (const [keyHex, signature] of checkpoint.votes) out.raw(fromHex(keyHex)).raw(signature);
  return out.finish();
}

/** Verifies no signature. Throws WireError. */
export function decodeCheckpoint(crypto: TunnelCrypto, bytes: Uint8Array): Checkpoint {
  const r = new ByteReader(bytes);
  const content = decodeContent(new ByteReader(r.bytes(r.left)));
  const votes = readList(r, () => [readKey(r), Uint8Array.from(r.take(SIGNATURE_BYTES))] as const);
  return { ...newCheckpoint(crypto, content), votes: new Map(votes) };
}

export const signVote = (hash: string, signer: Signer): Uint8Array =>
  signer.sign(concat(DOMAIN, fromHex(hash)));

export const isVote = (hash: string, keyHex: string, signature: Uint8Array, verifier: Verifier): boolean =>
  verifier.verify(fromHex(keyHex), concat(DOMAIN, fromHex(hash)), signature);

function encodeContent(content: CheckpointContent): Uint8Array {
  const { number, stamp, roots, revoked, demoted, closedInvitations } = content;
  const out = new ByteWriter().varint(number).u64(BigInt(stamp)).varint(roots.length);
  for (const root of roots) out.text(root.name).u64(BigInt(root.stamp)).bytes(fromHex(root.origin.hex));
  for (const list of [revoked, [...closedInvitations]]) out.varint(list.length).raw(fromHex(list.join('')));
  const workers = roots.flatMap(({ grant }, index) => (grant === undefined ? [] : { index, grant }));
  if (workers.length + demoted.length === 0) return out.finish();
  out.varint(workers.length);
  for (const { index, grant } of workers) writeGrant(out.varint(index), grant);
  return out
    .varint(demoted.length)
    .raw(fromHex(demoted.join('')))
    .finish();
}

function decodeContent(r: ByteReader): CheckpointContent {
  const number = r.varint(0xffff_ffff);
  if (number === 0) throw new WireError('checkpoint number');
  const stamp = readTime(r);
  const roots = readList(r, (): Root => {
    const named = { name: readName(r), stamp: readTime(r) };
    const origin = decodeAdmission(r.bytes(r.left));
    return { ...named, keyHex: origin.keyHex, origin };
  });
  const revoked = readList(r, () => readKey(r));
  const closedInvitations = new Set(readList(r, () => toHex(r.take(INVITATION_ID_BYTES))));
  if (r.left === 0) return { number, stamp, roots, revoked, demoted: [], closedInvitations };
  for (const [index, grant] of readList(r, () => [r.varint(), readGrant(r)] as const)) {
    if (index >= roots.length) throw new WireError('grant without a root');
    roots[index] = { ...roots[index]!, grant };
  }
  return { number, stamp, roots, revoked, demoted: readList(r, () => readKey(r)), closedInvitations };
}

function readList<T>(r: ByteReader, read: () => T): T[] {
  const list: T[] = [];
  for (let left = r.varint(r.left); left > 0; left--) list.push(read());
  return list;
}
