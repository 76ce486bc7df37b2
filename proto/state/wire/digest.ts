/**
 * The two small digests that the state layer adds to memberlist's messages:
 *
 *   user state of a push/pull   D7 · u8 version 1 · epoch varint · n varint · n × (scope varint · root u64)
 *   payload of an ack           D7 · u8 version 1 · HLC u64 · root of scope 0 u64 · wall clock u64
 */
import { ByteReader, ByteWriter, WireError } from '../../bytes.ts';
import { STATE_MAGIC, STATE_VERSION } from './messages.ts';

export interface ScopeRoot {
  readonly scope: number;
  readonly root: bigint;
}

/** Keeps the user state below 64 KiB, with at most 13 bytes an entry. */
export const ROOTS_MAX = 4_096;

export function encodeRoots(epoch: bigint, roots: readonly ScopeRoot[]): Uint8Array {
  const out = new ByteWriter(16 + roots.length * 13).u8(STATE_MAGIC).u8(STATE_VERSION);
  out.varint64(epoch).varint(roots.length);
  for (const { scope, root } of roots) out.varint(scope).u64(root);
  return out.finish();
}

/** undefined for a later version. Throws WireError. */
export function decodeRoots(bytes: Uint8Array): ScopeRoot[] | undefined {
  const r = open(bytes);
  if (r === undefined) return undefined;
  r.varint64();
  const count = r.varint(ROOTS_MAX);
  const roots: ScopeRoot[] = [];
  for (let i = 0; i < count; i++) roots.push({ scope: r.varint(), root: r.u64() });
  return roots;
}

export function encodeAck(hlc: bigint, root: bigint, wallMs?: number): Uint8Array {
  const out = new ByteWriter(26).u8(STATE_MAGIC).u8(STATE_VERSION).u64(hlc).u64(root);
  if (wallMs !== undefined) out.u64(BigInt(Math.max(0, Math.floor(wallMs))));
  return out.finish();
}

interface Ack {
  readonly hlc: bigint;
  readonly root: bigint;
  /** The sender's wall clock, ms since 1970. */
  readonly wallMs?: number;
}

/** undefined for a later version. Throws WireError. */
export function decodeAck(bytes: Uint8Array): Ack | undefined {
  const r = open(bytes);
  if (r === undefined) return undefined;
  const ack = { hlc: r.u64(), root: r.u64() };
  return r.left < 8 ? ack : { ...ack, wallMs: Math.min(Number(r.u64()), 2 ** 48) };
}

function open(bytes: Uint8Array): ByteReader | undefined {
  const r = new ByteReader(bytes);
  if (r.u8() !== STATE_MAGIC) throw new WireError('not a state digest');
  return r.u8() === STATE_VERSION ? r : undefined;
}
