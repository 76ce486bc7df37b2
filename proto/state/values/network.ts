/**
 * Value of a network definition (table 3, scope 0). The key is the name in UTF-8 for a network from a host's
 * configuration, or the id for one created at run time ("made"):
 *
 *   VNI varint · MTU varint · u8 flags (1 encrypted, 2 internal, 4 VNI chosen, 8 subnet chosen, 16 MTU
 *   chosen, 32 made, 64 second subnet) · subnet text · gateway text · name text and with a second subnet in a
 *   configuration: subnet6 text · gateway6 text and when made: id 16 bytes · creator text · HLC u64 ·
 *   revision varint · subnet6 text · gateway6 text · u8 n · n × (label text, value text)
 *
 * Texts have a varint length and may be empty. The name is repeated so that the value is complete by itself.
 * The first versions read only up to the name, so they treat all networks alike. Bytes after the end belong
 * to later versions.
 */
import { ByteReader, ByteWriter, WireError, encodeText, fromHex, toHex } from '../../bytes.ts';
import { VNI_MAX } from './interest.ts';

export interface NetworkValue {
  readonly name: string;
  readonly vni: number;
  /** CIDR, or empty. */
  readonly subnet: string;
  /** Address, or empty. */
  readonly gateway: string;
  readonly mtu: number;
  readonly encrypted: boolean;
  /** In a host's configuration, beside an IPv4 subnet. Networks created at run time have theirs in `made`. */
  readonly subnet6?: string | undefined;
  readonly gateway6?: string | undefined;
  /** Absent for networks from a host's configuration, which exist as long as that host announces them. */
  readonly made?: NetworkOrigin;
}

/** Additional fields of a network created at run time, which belongs to the whole cluster. */
export interface NetworkOrigin {
  /** 32 hex digits. */
  readonly id: string;
  readonly creator: string;
  /** Creation time; the earlier network wins a conflict. */
  readonly hlc: bigint;
  /** Increases when VNI or subnet are chosen again, or options change. */
  readonly revision: number;
  readonly subnet6: string;
  readonly gateway6: string;
  readonly internal: boolean;
  readonly labels: Readonly<Record<string, string>>;
  /** Values that the user didn't specify. They can be chosen again while nobody uses the network. */
  readonly chosen: { readonly vni: boolean; readonly subnet: boolean; readonly mtu: boolean };
}

/** A definition that any host can republish. */
export type MadeNetwork = NetworkValue & { readonly made: NetworkOrigin };

const FLAG = {
  encrypted: 1,
  internal: 2,
  choseVni: 4,
  choseSubnet: 8,
  choseMtu: 16,
  made: 32,
  second: 64,
} as const;
const NAME_MAX_BYTES = 64;
const TEXT_MAX_BYTES = 64;
const CREATOR_MAX_BYTES = 255;
const MTU_MAX = 65_535;
export const REVISION_MAX = 0xffff_ffff;
export const NETWORK_ID_BYTES = 16;
export const LABELS_MAX = 16;
/** Limit for all keys and values of one network, so that the definition fits one record. */
export const LABEL_BYTES_MAX = 400;

export const networkKey = (name: string): Uint8Array => encodeText(name);
export const networkIdKey = (id: string): Uint8Array => fromHex(id);

/** Throws RangeError for values that the format can't represent. */
export function encodeNetwork(value: NetworkValue): Uint8Array {
  if (encodeText(value.name).length > NAME_MAX_BYTES) throw new RangeError('network name over 64 bytes');
  if (value.vni < 1 || value.vni > VNI_MAX) throw new RangeError('VNI out of range');
  const out = new ByteWriter(64)
    .varint(value.vni)
    .varint(value.mtu)
    .u8(flagsOf(value))
    .text(value.subnet)
    .text(value.gateway)
    .text(value.name);
  if (value.made !== undefined) writeOrigin(out, value.made);
  else if (value.subnet6 !== undefined) out.text(value.subnet6).text(value.gateway6 ?? '');
  return out.finish();
}

function flagsOf({ encrypted, subnet6, made }: NetworkValue): number {
  let flags = encrypted ? FLAG.encrypted : 0;
  if (made === undefined) return subnet6 === undefined ? flags : flags | FLAG.second;
  flags |= FLAG.made;
  if (made.internal) flags |= FLAG.internal;
  if (made.chosen.vni) flags |= FLAG.choseVni;
  if (made.chosen.subnet) flags |= FLAG.choseSubnet;
  if (made.chosen.mtu) flags |= FLAG.choseMtu;
  return flags;
}

function writeOrigin(out: ByteWriter, made: NetworkOrigin): void {
  if (!labelsFit(made.labels)) throw new RangeError(`labels over ${LABELS_MAX} or ${LABEL_BYTES_MAX} bytes`);
  const id = fromHex(made.id);
  if (id.length !== NETWORK_ID_BYTES) throw new RangeError('a network id has 16 bytes');
  out.raw(id).text(made.creator).u64(made.hlc).varint(made.revision).text(made.subnet6).text(made.gateway6);
  writeLabels(out, made.labels);
}

export function writeLabels(out: ByteWriter, labels: NetworkOrigin['labels']): void {
  const sorted = Object.entries(labels).sort(([a], [b]) => (a < b ? -1 : 1));
  out.u8(sorted.length);
  for (const [key, text] of sorted) out.text(key).text(text);
}

/** Throws WireError. */
export function readLabels(r: ByteReader): NetworkOrigin['labels'] {
  const count = r.u8();
  if (count > LABELS_MAX) throw new WireError('too many labels');
  const labels: [string, string][] = [];
  for (let i = 0; i < count; i++) labels.push([r.text(LABEL_BYTES_MAX), r.text(LABEL_BYTES_MAX)]);
  // `fromEntries` is safe for a label called __proto__, which an assignment is not.
  return Object.fromEntries(labels);
}

/** True if the labels are within the limits on their number and size. */
export function labelsFit(labels: Readonly<Record<string, string>>): boolean {
  return Object.keys(labels).length <= LABELS_MAX && labelBytes(labels) <= LABEL_BYTES_MAX;
}

/** Total size of all keys and values. */
function labelBytes(labels: Readonly<Record<string, string>>): number {
  return Object.entries(labels).reduce((sum, pair) => sum + encodeText(pair.join('')).length, 0);
}

/** Throws WireError. */
export function decodeNetwork(bytes: Uint8Array): NetworkValue {
  const r = new ByteReader(bytes);
  const vni = r.varint(VNI_MAX);
  if (vni === 0) throw new WireError('VNI 0');
  const mtu = r.varint(MTU_MAX);
  const flags = r.u8();
  const subnet = r.text(TEXT_MAX_BYTES);
  const gateway = r.text(TEXT_MAX_BYTES);
  const name = r.text(NAME_MAX_BYTES);
  const value = { name, vni, subnet, gateway, mtu, encrypted: (flags & FLAG.encrypted) !== 0 };
  if ((flags & FLAG.made) !== 0) return { ...value, made: readOrigin(r, flags) };
  if ((flags & FLAG.second) === 0) return value;
  return { ...value, subnet6: r.text(TEXT_MAX_BYTES), gateway6: r.text(TEXT_MAX_BYTES) };
}

function readOrigin(r: ByteReader, flags: number): NetworkOrigin {
  const id = toHex(r.take(NETWORK_ID_BYTES));
  const creator = r.text(CREATOR_MAX_BYTES);
  const hlc = r.u64();
  const revision = r.varint(REVISION_MAX);
  const subnet6 = r.text(TEXT_MAX_BYTES);
  const gateway6 = r.text(TEXT_MAX_BYTES);
  return {
    id,
    creator,
    hlc,
    revision,
    subnet6,
    gateway6,
    internal: (flags & FLAG.internal) !== 0,
    labels: readLabels(r),
    chosen: {
      vni: (flags & FLAG.choseVni) !== 0,
      subnet: (flags & FLAG.choseSubnet) !== 0,
      mtu: (flags & FLAG.choseMtu) !== 0,
    },
  };
}

/** Whether the network was created at run time. */
export function isMade(value: NetworkValue): value is MadeNetwork {
  return value.made !== undefined;
}
