/** Converts a MAC between its wire form (six bytes) and its table form (a 48-bit number). */
import { ipText } from './sockaddr.ts';

export function readMac(view: DataView, at: number): number {
  return view.getUint16(at) * 0x1_0000_0000 + view.getUint32(at + 2);
}

export function writeMac(view: DataView, at: number, mac: number): void {
  view.setUint16(at, Math.floor(mac / 0x1_0000_0000));
  view.setUint32(at + 2, mac >>> 0);
}

/** The EUI-64 link-local IPv6 address of an interface with this MAC (RFC 4291 appendix A). */
export function linkLocalOf(mac: number): string {
  const bytes = new Uint8Array(16);
  bytes.set([0xfe, 0x80]);
  writeMac(new DataView(bytes.buffer), 8, mac);
  bytes.copyWithin(13, 11, 14);
  bytes.set([0xff, 0xfe], 11);
  bytes[8] = (bytes[8] ?? 0) ^ 2;
  return ipText(bytes);
}
