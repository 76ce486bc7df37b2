/**
 * Value of a record of table 27 (scope 0): the public addresses of an egress host's interfaces.
 *
 *   u8 n · n × (u8 length 4|16 · IP)
 *
 * The key is that of the owner's vtep record.
 */
import { ipToBytes } from '../../address.ts';
import { ByteReader, ByteWriter, WireError } from '../../bytes.ts';
import { readIp } from './vtep.ts';

export const PUBLIC_ADDRESSES_MAX = 48;

/** Omits the addresses beyond the limit. Throws RangeError for an invalid address. */
export function encodePublicAddresses(addresses: readonly string[]): Uint8Array {
  const listed = addresses.slice(0, PUBLIC_ADDRESSES_MAX);
  const out = new ByteWriter(64).u8(listed.length);
  for (const address of listed) {
    const ip = ipToBytes(address);
    if (ip === undefined) throw new RangeError(`not an IP address: ${address}`);
    out.u8(ip.length).raw(ip);
  }
  return out.finish();
}

/** Throws WireError. */
export function decodePublicAddresses(bytes: Uint8Array): string[] {
  const reader = new ByteReader(bytes);
  const count = reader.u8();
  if (count > PUBLIC_ADDRESSES_MAX) throw new WireError('too many public addresses');
  return Array.from({ length: count }, () => readIp(reader));
}
