/**
 * Until 0.10.0: the virtual IPs of 0.8.0, which are a function of the VNI and the name, outside the network's
 * subnets. A container that 0.8.0 has started has a route to them, and may have resolved one.
 */
import { bytesToIp } from '../address.ts';
import type { Family } from '../prefix.ts';
import { nameHash } from './address.ts';

/** A name that had a virtual IP of each of these families when this host was upgraded. */
export interface FormerName {
  readonly name: string;
  readonly families: readonly Family[];
}

/** The number of /16 prefixes of 240.0.0.0/4 that networks have. */
const PREFIXES = 4_094;
const NAMES = 0xfffe;
const ULA = [0xfd8e, 0x6f76, 0x6c64] as const;

/** The prefix that contains all former virtual IPs of a network, in CIDR notation. */
export function formerPrefix(vni: number, family: Family): string {
  return `${addressIn(vni, family, 0)}/${family === 4 ? 16 : 80}`;
}

export function formerAddresses(vni: number, { name, families }: FormerName): string[] {
  const host = 1 + Number(nameHash(name) % BigInt(NAMES));
  return families.map((family) => addressIn(vni, family, host));
}

function addressIn(vni: number, family: Family, host: number): string {
  const prefix = 1 + (vni % PREFIXES);
  const groups =
    family === 4 ? [0xf000 + prefix, host] : [...ULA, 1 + (vni >>> 16), vni & 0xffff, 0, 0, host];
  return bytesToIp(Uint8Array.from(groups.flatMap((group) => [group >> 8, group & 0xff])))!;
}
