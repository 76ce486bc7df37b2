/** Recognizes the datagrams of a burst on the underlay by their size, so it works for any tunnel over UDP. */

/** A captured frame has a virtio header of 10 bytes, and then the Ethernet, IPv4 and UDP headers. */
const GSO_SIZE_AT = 4;
const IP_PROTOCOL_AT = 10 + 14 + 9;
const UDP_PAYLOAD_AT = 10 + 14 + 20 + 8;
const IPPROTO_UDP = 17;
/** A tunnel adds at least the inner IPv4 and UDP headers and an authentication tag. */
const MIN_OVERHEAD_BYTES = 20 + 8 + 16;
const MAX_OVERHEAD_BYTES = 96;

/** Counts the encrypted datagrams in a captured frame that can each contain `datagramBytes` of payload. */
export function countTunnelDatagrams(frame: Uint8Array, datagramBytes: number): number {
  if (frame[IP_PROTOCOL_AT] !== IPPROTO_UDP) return 0;
  const payloadBytes = frame.length - UDP_PAYLOAD_AT;
  const gsoSize = new DataView(frame.buffer, frame.byteOffset).getUint16(GSO_SIZE_AT, true);
  const segmentBytes = gsoSize === 0 ? payloadBytes : gsoSize;

  const overhead = segmentBytes - datagramBytes;
  if (overhead < MIN_OVERHEAD_BYTES || overhead > MAX_OVERHEAD_BYTES) return 0;
  return Math.floor(payloadBytes / segmentBytes);
}
