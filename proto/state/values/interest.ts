/**
 * Interest record (table 2, scope 0, key = VNI as u32 big-endian): its owner is attached to a network.
 *
 *   nothing, or: u8 flags (1 used, 2 attached manually, 4 reads, 8 rounded) · network id 16 bytes ·
 *   endpoints varint · u8 n · n × text · [if rounded: MAC of the TAP 6 bytes, or zeros]
 *
 * Every host receives this record, so in a large cluster it must not change with each container. A rounded
 * record has no texts, and its number of endpoints is up to ROUNDING_MAX too low, but never 0.
 *
 * A host that only reads has no endpoint on the network, but routes to it from its own networks. It gets the
 * records, but no broadcasts. Its record has all bits of the id inverted.
 *
 * The id distinguishes two networks that got the same VNI in a split cluster. Without it, the record
 * applies to any network with this VNI. The texts name the first few endpoints, for display. Bytes after them
 * belong to later versions.
 */
import { ByteReader, ByteWriter, WireError, fromHex, toHex } from '../../bytes.ts';
import { macKey, macOfKeyHex } from './mac.ts';

export const VNI_MAX = 0xff_ffff;
/** A rounded record omits at most this many endpoints. */
export const ROUNDING_MAX = 19;

export interface InterestValue {
  /** 32 hex digits; undefined if absent. */
  readonly id: string | undefined;
  /** A TAP was attached manually, so there may be containers that have sent nothing yet. */
  readonly isAttached: boolean;
  /** The host has no endpoint on the network, but routes traffic to it from other networks. */
  readonly isReading?: boolean;
  readonly endpoints: number;
  /** Names of the first few endpoints. */
  readonly names: readonly string[];
  /** `endpoints` is a lower bound, and `names` is empty. */
  readonly isRounded?: boolean | undefined;
  /** Only in a rounded record: the MAC of the host's own TAP, whose endpoint record does not count. */
  readonly tapMac?: number | undefined;
}

const FLAG_USED = 1;
const FLAG_ATTACHED = 2;
const FLAG_READING = 4;
const FLAG_ROUNDED = 8;
const ID_BYTES = 16;
const MAC_BYTES = 6;
export const INTEREST_NAMES_MAX = 4;
const NAME_MAX_BYTES = 160;
const NOT_ANNOUNCED: InterestValue = { id: undefined, isAttached: false, endpoints: 0, names: [] };

export const interestKey = (vni: number): Uint8Array => new ByteWriter(4).u32(vni).finish();
export const interestKeyHex = (vni: number): string => vni.toString(16).padStart(8, '0');

export function encodeInterest({
  id,
  isAttached,
  isReading = false,
  endpoints,
  names,
  isRounded = false,
  tapMac = 0,
}: InterestValue = NOT_ANNOUNCED): Uint8Array {
  if (id === undefined) return new Uint8Array(0);
  const flags =
    (endpoints > 0 ? FLAG_USED : 0) |
    (isAttached ? FLAG_ATTACHED : 0) |
    (isReading ? FLAG_READING : 0) |
    (isRounded ? FLAG_ROUNDED : 0);
  const shown = names.slice(0, INTEREST_NAMES_MAX);
  const out = new ByteWriter(64)
    .u8(flags)
    .raw(idBytes(fromHex(id), isReading))
    .varint(endpoints)
    .u8(shown.length);
  for (const name of shown) out.text(name);
  if (isRounded) out.raw(macKey(tapMac));
  return out.finish();
}

/** Throws WireError. */
export function decodeInterest(bytes: Uint8Array): InterestValue {
  if (bytes.length === 0) return NOT_ANNOUNCED;
  const r = new ByteReader(bytes);
  const flags = r.u8();
  const isReading = (flags & FLAG_READING) !== 0;
  const id = toHex(idBytes(r.take(ID_BYTES), isReading));
  const endpoints = r.varint();
  const count = r.u8();
  if (count > INTEREST_NAMES_MAX) throw new WireError('too many names of endpoints');
  const names = Array.from({ length: count }, () => r.text(NAME_MAX_BYTES));
  const isAttached = (flags & FLAG_ATTACHED) !== 0;
  const value = { id, isAttached, ...(isReading && { isReading }), endpoints, names };
  if ((flags & FLAG_ROUNDED) === 0) return value;

  const tapMac = macOfKeyHex(toHex(r.take(MAC_BYTES)));
  return { ...value, isRounded: true, ...(tapMac !== 0 && { tapMac }) };
}

/** Whether its owner only reads the network. */
export function isReaderOnly(interest: Uint8Array): boolean {
  return ((interest[0] ?? 0) & FLAG_READING) !== 0;
}

function idBytes(id: Uint8Array, isReading: boolean): Uint8Array {
  return isReading ? id.map((byte) => ~byte) : id;
}

/** The VNI of an interest key; undefined if the key is malformed. */
export function vniOfKeyHex(keyHex: string): number | undefined {
  if (keyHex.length !== 8) return undefined;
  const vni = Number.parseInt(keyHex, 16);
  return vni > 0 && vni <= VNI_MAX ? vni : undefined;
}
