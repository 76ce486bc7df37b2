/**
 * The stored rules of one network as records (table 25, scope 0). A rule set is larger than a record, so it
 * is cut into parts:
 *
 *   key    u64 hash of the network's name · index varint
 *   value  u64 hash of the whole set · number of parts varint · the part's bytes
 *   set    [ff 7f] · network text · changed at, ms since 1970, varint · changed by text · entries ·
 *          declined entries
 *   entries  n varint · n × (name text · u8 flags (1 allow, 2 allow-out, 4 groups) · a text for each flag)
 *
 * A set counts only when all parts with its hash have arrived, from whichever hosts. So no host applies half
 * a change, or a mixture of two. Bytes after the end of a set belong to later versions.
 *
 * Only a set with the entry `*` begins with ff 7f. The prefix is part of the hashed bytes, and no text has a
 * length that begins like it.
 */
import { ByteReader, ByteWriter, WireError, encodeText, toHex } from '../bytes.ts';
import { Hash64 } from '../state/records/hash.ts';
import { EVERY_CONTAINER, POLICY_LISTS } from './rules.ts';
import type { RuleEntry } from './stored-rules.ts';

export interface RuleSet {
  /** The name, because a network that is created again inherits its rules with its mode. */
  readonly network: string;
  readonly atMs: number;
  /** The host on which the command was run. */
  readonly by: string;
  /** Empty after the rules were removed. */
  readonly entries: readonly RuleEntry[];
  /**
   * The rules that the user has left out or removed. They apply to nothing, and `policy suggest` omits them.
   */
  readonly declined: readonly RuleEntry[];
}

export interface Part {
  readonly index: number;
  readonly digest: bigint;
  readonly count: number;
  readonly bytes: Uint8Array;
}

/** The limits of the encoded entries of one set. */
export const ENTRIES_MAX_BYTES = 64 << 10;
export const DECLINED_MAX_BYTES = 16 << 10;
/** A record of this size fits a packet even with the longest host name. */
const PART_BYTES = 752;
const PARTS_MAX = 128;
const NAME_MAX_BYTES = 512;
const PREFIX_FOR_ALL = Uint8Array.of(0xff, 0x7f);

function writeEntries(out: ByteWriter, entries: readonly RuleEntry[]): ByteWriter {
  out.varint(entries.length);
  for (const entry of entries) {
    const texts = POLICY_LISTS.map((list) => entry[list]);
    out
      .text(entry.name)
      .u8(texts.reduce((flags, text, bit) => flags | (Number(text !== undefined) << bit), 0));
    for (const text of texts) if (text !== undefined) out.text(text);
  }
  return out;
}

function readEntries(r: ByteReader): RuleEntry[] {
  return Array.from({ length: r.varint(r.left) }, () => {
    const [name, flags] = [r.text(NAME_MAX_BYTES), r.u8()];
    const lists = POLICY_LISTS.filter((_, bit) => (flags >> bit) & 1).map((list) => [
      list,
      r.text(ENTRIES_MAX_BYTES),
    ]);
    return { name, ...(Object.fromEntries(lists) as Omit<RuleEntry, 'name'>) };
  });
}

export function sizeOfEntries(entries: readonly RuleEntry[]): number {
  return writeEntries(new ByteWriter(256), entries).finish().length;
}

/** Identifies the content of a set. Its time would not do, because an unchanged `policy apply` renews it. */
export function revisionOf(entries: readonly RuleEntry[]): string {
  const digest = digestOf(writeEntries(new ByteWriter(256), entries).finish());
  return digest.toString(16).padStart(16, '0');
}

export function encodeRuleSet({ network, atMs, by, entries, declined }: RuleSet): Uint8Array {
  const out = new ByteWriter(256);
  if (entries.some(({ name }) => name === EVERY_CONTAINER)) out.raw(PREFIX_FOR_ALL);
  out.text(network).varint(atMs).text(by);
  return writeEntries(writeEntries(out, entries), declined).finish();
}

/** Throws WireError. */
export function decodeRuleSet(bytes: Uint8Array): RuleSet {
  const hasPrefix = PREFIX_FOR_ALL.every((byte, index) => bytes[index] === byte);
  const r = new ByteReader(bytes, hasPrefix ? PREFIX_FOR_ALL.length : 0);
  const head = { network: r.text(NAME_MAX_BYTES), atMs: r.varint(), by: r.text(NAME_MAX_BYTES) };
  return { ...head, entries: readEntries(r), declined: readEntries(r) };
}

export function digestOf(bytes: Uint8Array): bigint {
  return new Hash64().bytes(bytes).finish();
}

/** The parts of an encoded set, by their keys in hex. */
export function partsOf(network: string, bytes: Uint8Array): Map<string, Part> {
  const [id, digest] = [digestOf(encodeText(network)), digestOf(bytes)];
  const count = Math.ceil(bytes.length / PART_BYTES);
  return new Map(
    Array.from({ length: count }, (_, index) => [
      toHex(new ByteWriter(12).u64(id).varint(index).finish()),
      { index, digest, count, bytes: bytes.subarray(index * PART_BYTES, (index + 1) * PART_BYTES) },
    ]),
  );
}

export function encodePart({ digest, count, bytes }: Part): Uint8Array {
  return new ByteWriter(16 + bytes.length).u64(digest).varint(count).raw(bytes).finish();
}

/** Throws WireError. */
export function decodePart(key: Uint8Array, value: Uint8Array): Part {
  const r = new ByteReader(value);
  const [index, digest, count] = [new ByteReader(key, 8).varint(), r.u64(), r.varint(PARTS_MAX)];
  if (index >= count || r.left > PART_BYTES) throw new WireError('a part of a rule set is out of range');
  return { index, digest, count, bytes: r.take(r.left) };
}

/** Returns the encoded set, or undefined if one of the parts with its digest is missing or wrong. */
export function joinParts(parts: readonly Part[]): Uint8Array | undefined {
  const byIndex = new Map(parts.map(({ index, bytes }) => [index, bytes]));
  const { count, digest } = parts[0]!;
  if (byIndex.size !== count) return undefined;
  const out = new ByteWriter(count * PART_BYTES);
  for (const [, bytes] of [...byIndex].sort(([a], [b]) => a - b)) out.raw(bytes);
  const whole = out.finish();
  return digestOf(whole) === digest ? whole : undefined;
}
