/**
 * Addresses of services: a function of VNI and name, so every host has the same without asking. Nobody else uses 240.0.0.0/4 (RFC 1112,
 * section 4), and containers can use it like any other.
 *
 * 240.0.0.0/16 and fd8e:6f76:6c64::/64 are those of hosts.
 */
import { bytesToIp } from '../address.ts';
import { encodeText } from '../bytes.ts';
import { Hash64 } from '../state/records/hash.ts';

/** A /16 each. The last one holds the broadcast address. */
const PREFIXES = 4_094;
/** The first and the last address of a prefix may mean something else to a kernel. */
const NAMES = 0xfffe;
const ULA = [0xfd8e, 0x6f76, 0x6c64] as const;

/** Where the addresses of a network's services are, as CIDR. */
export function servicePrefix(vni: number, family: 4 | 6): string {
  return `${addressIn(vni, family, 0)}/${family === 4 ? 16 : 80}`;
}

export function serviceAddress(vni: number, family: 4 | 6, name: string): string {
  const hash = new Hash64().bytes(encodeText(name)).finish();
  return addressIn(vni, family, 1 + Number(hash % BigInt(NAMES)));
}

function addressIn(vni: number, family: 4 | 6, host: number): string {
  const prefix = 1 + (vni % PREFIXES);
  const groups =
    family === 4 ? [0xf000 + prefix, host] : [...ULA, 1 + (vni >>> 16), vni & 0xffff, 0, 0, host];
  return bytesToIp(Uint8Array.from(groups.flatMap((group) => [group >> 8, group & 0xff])))!;
}
