/**
 * Record of a removed network (table 10, scope 0, key = its id, 16 bytes):
 *
 *   removed at, ms since 1970, varint · name text · removed by (a node) text
 *   and optionally: generation varint · revision varint · u8 n · n × (label text, value text)
 *
 * Hosts that still know the network delete it. The record is kept as long as a host may have been away.
 */
import { ByteReader, ByteWriter } from '../../bytes.ts';
import { readLabels, writeLabels } from './network.ts';

export interface GoneNetwork {
  readonly atMs: number;
  readonly name: string;
  readonly by: string;
  readonly protection?: LastProtection | undefined;
}

/** The options that a removed network passes on to the next network of its name. */
export interface LastProtection {
  /** Orders the removals of one name. Their times cannot, because each comes from another clock. */
  readonly generation: number;
  /** The revision of the definition that had these labels. */
  readonly revision: number;
  readonly labels: Readonly<Record<string, string>>;
}

const NAME_MAX_BYTES = 64;
const NODE_MAX_BYTES = 255;
export const GENERATION_MAX = 0xffff_ffff;

export function encodeGone({ atMs, name, by, protection }: GoneNetwork): Uint8Array {
  const out = new ByteWriter(64).varint(atMs).text(name).text(by);
  if (protection !== undefined)
    writeLabels(out.varint(protection.generation).varint(protection.revision), protection.labels);
  return out.finish();
}

/** Throws WireError. */
export function decodeGone(bytes: Uint8Array): GoneNetwork {
  const r = new ByteReader(bytes);
  const gone = { atMs: r.varint(), name: r.text(NAME_MAX_BYTES), by: r.text(NODE_MAX_BYTES) };
  if (r.left === 0) return gone;
  const protection = { generation: r.varint(GENERATION_MAX), revision: r.varint(), labels: readLabels(r) };
  return { ...gone, protection };
}
