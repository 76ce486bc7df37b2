/**
 * The messages that request addresses and refuse them. They start with u8 0xD7, u8 version 1 and u8 kind.
 * They are not signed, because they can only cause a transfer, which the donor
 * announces in its signed record, or confirm the claim in such a record (rules/overlaps.ts).
 *
 *     16 ASK     pool bytes · requester's session varint · incarnation u32 · u8 flags (1 specific address, 2
 *                size, 4 query) · [u8 n, n bytes of address] · [u8 host bits of the block]
 *     17 REFUSE  pool bytes · requester's session varint · u8 reason
 */
import { ByteReader, ByteWriter, WireError } from '../bytes.ts';
import { widthOf } from '../prefix.ts';
import type { Family } from '../prefix.ts';
import { STATE_MAGIC, STATE_VERSION } from '../state/wire/messages.ts';

const KIND_ASK = 16;
const KIND_REFUSE = 17;
const POOL_MAX_BYTES = 32;

/** Reasons for a refusal. The index is the number on the wire. */
export const REFUSALS = [
  'unknown-pool',
  'not-ready',
  'nothing-free',
  'backup-host-away',
  'record-full',
  'not-mine',
  'address-taken',
  'other-lineage',
  'unused',
  'asker-full',
] as const;
export type Refusal = (typeof REFUSALS)[number];

export interface Ask {
  readonly kind: 'ask';
  readonly pool: Uint8Array;
  readonly session: number;
  readonly incarnation: number;
  readonly address: bigint | undefined;
  /**
   * The size of the block. Without it, the donor gives half of its free addresses,
   * or an eighth of its block around `address`.
   */
  readonly bits?: number;
  /**
   * The sender only wants to know whether the receiver owns `address`, and expects the refusal
   * `address-taken` or `not-mine`.
   */
  readonly isQuery?: true;
}

export interface Refuse {
  readonly kind: 'refuse';
  readonly pool: Uint8Array;
  readonly session: number;
  readonly reason: Refusal;
}

export function isRangeMessage(bytes: Uint8Array): boolean {
  return (
    bytes[0] === STATE_MAGIC &&
    bytes[1] === STATE_VERSION &&
    (bytes[2] === KIND_ASK || bytes[2] === KIND_REFUSE)
  );
}

/** A donor gives this refusal also if it has not received the requester's record yet. */
export const lacksRecord = (message: Ask | Refuse): boolean =>
  message.kind === 'refuse' && message.reason === 'other-lineage';

const begin = (kind: number, pool: Uint8Array, session: number): ByteWriter =>
  new ByteWriter(48).u8(STATE_MAGIC).u8(STATE_VERSION).u8(kind).bytes(pool).varint(session);

export function encodeAsk(ask: Ask, family: Family): Uint8Array {
  const { pool, session, incarnation, address, bits, isQuery } = ask;
  const out = begin(KIND_ASK, pool, session).u32(incarnation);
  out.u8((address === undefined ? 0 : 1) | (bits === undefined ? 0 : 2) | (isQuery === true ? 4 : 0));
  if (address !== undefined) {
    const length = widthOf(family) / 8;
    out.u8(length);
    for (let i = length - 1; i >= 0; i--) out.u8(Number((address >> BigInt(i * 8)) & 0xffn));
  }
  return (bits === undefined ? out : out.u8(bits)).finish();
}

export const encodeRefuse = ({ pool, session, reason }: Refuse): Uint8Array =>
  begin(KIND_REFUSE, pool, session).u8(REFUSALS.indexOf(reason)).finish();

/** Call only if isRangeMessage is true. Throws WireError. */
export function decodeRangeMessage(bytes: Uint8Array): Ask | Refuse {
  const r = new ByteReader(bytes, 2);
  const kind = r.u8();
  const pool = r.bytes(POOL_MAX_BYTES).slice();
  const session = r.varint();
  if (kind === KIND_ASK) {
    const incarnation = r.u32();
    const flags = r.u8();
    return {
      kind: 'ask',
      pool,
      session,
      incarnation,
      address: (flags & 1) === 0 ? undefined : readAddress(r),
      ...((flags & 2) !== 0 && { bits: r.u8() }),
      ...((flags & 4) !== 0 && { isQuery: true }),
    };
  }
  const reason = REFUSALS[r.u8()];
  if (reason === undefined) throw new WireError('unknown reason');
  return { kind: 'refuse', pool, session, reason };
}

function readAddress(r: ByteReader): bigint {
  const length = r.u8();
  if (length !== 4 && length !== 16) throw new WireError('an address has 4 or 16 bytes');
  let address = 0n;
  for (const byte of r.take(length)) address = (address << 8n) | BigInt(byte);
  return address;
}
