/**
 * Derives frames from the fuzzer's frames. Random changes rarely give a right checksum, a large frame, the
 * next segment of a connection, or the reply to a translated packet. Every function accepts any bytes.
 */
import { concat, onesSum, read16, read32, u16, write16, write32 } from '../../model/bytes.ts';
import { layersOf } from '../../model/segment.ts';

type Layers = NonNullable<ReturnType<typeof layersOf>>;

const [ICMP, TCP, UDP, ICMPV6] = [1, 6, 17, 58];
const CHECKSUM_AT: Readonly<Record<number, number>> = { [ICMP]: 2, [TCP]: 16, [UDP]: 6, [ICMPV6]: 2 };
const QUOTED_BYTES = 80;

/** The layers of an IP frame that contains the whole IP header. */
export function ipLayersOf(frame: Uint8Array): Layers | undefined {
  const layers = layersOf(frame);
  const isWhole = layers !== undefined && layers.l4 >= layers.l3 + 20 && layers.l4 <= frame.length;
  return isWhole ? layers : undefined;
}

/** The source address, and behind it the destination address. */
export function addressesIn(frame: Uint8Array, { l3, version }: Layers): Uint8Array {
  return version === 4 ? frame.subarray(l3 + 12, l3 + 20) : frame.subarray(l3 + 8, l3 + 40);
}

function isFragment(frame: Uint8Array, { l3, version }: Layers): boolean {
  return version === 4 && (read16(frame, l3 + 6) & 0x3fff) !== 0;
}

export function correctLengths(frame: Uint8Array): void {
  const layers = ipLayersOf(frame);
  if (layers === undefined) return;

  const { l3, l4, version, protocol } = layers;
  if (version === 4) write16(frame, l3 + 2, frame.length - l3);
  else write16(frame, l3 + 4, frame.length - l3 - 40);
  if (protocol === UDP && !isFragment(frame, layers)) write16(frame, l4 + 4, frame.length - l4);
}

/** `isPartial` leaves the transport checksum as it is, for a frame whose sender has offloaded it. */
export function correctChecksums(frame: Uint8Array, isPartial: boolean): void {
  const layers = ipLayersOf(frame);
  if (layers === undefined) return;

  const { l3, l4, version, protocol } = layers;
  if (version === 4) {
    write16(frame, l3 + 10, 0);
    write16(frame, l3 + 10, 0xffff - onesSum(frame.subarray(l3, l4)));
  }

  const offset = CHECKSUM_AT[protocol];
  if (offset === undefined || isPartial || isFragment(frame, layers)) return;
  const pseudoHeader =
    protocol === ICMP ? [] : [addressesIn(frame, layers), u16(protocol), u16(frame.length - l4)];
  write16(frame, l4 + offset, 0);
  write16(frame, l4 + offset, 0xffff - onesSum(...pseudoHeader, frame.subarray(l4)));
}

/** Each changes a frame into the next one of a series. */
export const SUCCESSORS: readonly ((frame: Uint8Array) => void)[] = [
  nextSegment,
  nextSourcePort,
  nextSourceAddress,
  (frame) => increment16(frame, 10),
  () => undefined,
];

function increment16(bytes: Uint8Array, at: number): void {
  write16(bytes, at, read16(bytes, at) + 1);
}

function nextSegment(frame: Uint8Array): void {
  const layers = ipLayersOf(frame);
  if (layers?.version === 4) increment16(frame, layers.l3 + 4);
  if (layers?.protocol !== TCP) return;

  const payloadBytes = frame.length - layers.l4 - ((frame[layers.l4 + 12] ?? 0) >> 4) * 4;
  write32(frame, layers.l4 + 4, read32(frame, layers.l4 + 4) + payloadBytes);
}

function nextSourcePort(frame: Uint8Array): void {
  const layers = ipLayersOf(frame);
  if (layers !== undefined) increment16(frame, layers.l4);
}

function nextSourceAddress(frame: Uint8Array): void {
  const layers = ipLayersOf(frame);
  if (layers !== undefined) increment16(addressesIn(frame, layers), layers.version === 4 ? 2 : 14);
}

function swapHalves(bytes: Uint8Array): void {
  const half = bytes.length >> 1;
  bytes.set(concat(bytes.subarray(half), bytes.subarray(0, half)));
}

/** The frame in the opposite direction. A TCP segment gets these flags. */
export function replyTo(frame: Uint8Array, tcpFlags: number): Uint8Array {
  const layers = ipLayersOf(frame);
  const reply = frame.slice(0, (layers?.l4 ?? 0) + QUOTED_BYTES);
  swapHalves(reply.subarray(0, 12));
  if (layers === undefined) return reply;

  const { l4, protocol } = layers;
  swapHalves(addressesIn(reply, layers));
  if (protocol === TCP || protocol === UDP) swapHalves(reply.subarray(l4, l4 + 4));
  if (protocol === ICMP || protocol === ICMPV6) reply[l4] = protocol === ICMP ? 0 : 129;
  if (protocol === TCP) {
    swapHalves(reply.subarray(l4 + 4, l4 + 12));
    write32(reply, l4 + 8, read32(reply, l4 + 8) + 1);
    reply[l4 + 13] = tcpFlags;
  }
  return reply;
}

/** The receiver's ICMP error about the frame. `header` has the type, the code and the rest of eight bytes. */
export function errorAbout(frame: Uint8Array, header: Uint8Array): Uint8Array {
  const reply = replyTo(frame, 0);
  const layers = ipLayersOf(reply);
  if (layers === undefined) return reply;

  const { l3, l4, version } = layers;
  if (version === 4) reply[l3 + 9] = ICMP;
  else reply[l3 + 6] = ICMPV6;
  const outer = reply.subarray(0, version === 4 ? l4 : l3 + 40);
  return concat(
    outer,
    concat(header, new Uint8Array(8)).subarray(0, 8),
    frame.subarray(l3, l3 + QUOTED_BYTES),
  );
}
