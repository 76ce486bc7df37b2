/** Chooses subnets when the user gives none. */
import type { Rng } from '../../../../proto/env.ts';
import { chooseUnrouted } from '../../../../proto/networks/choose.ts';
import { canonicalCidr, cidrsOverlap, hostRoute } from '../../../../proto/prefix.ts';
import { rtnetlink } from '../../../platform/io/netlink/rtnetlink.ts';
import { isDefault, localRoutes } from './local-routes.ts';
import { remoteAddresses } from './remote-addresses.ts';

/** The pool is 10.64.0.0/16 to 10.255.0.0/16, which avoids Docker's own subnets and the default network. */
const FIRST_V4 = 64;
const COUNT_V4 = 192;

/** A subnet that overlaps none of `taken`, and avoids `routed` where possible; undefined if none is left. */
export function freeSubnet(
  family: 4 | 6,
  taken: readonly string[],
  rng: Rng,
  routed: readonly string[] = [],
): string | undefined {
  if (family === 6) {
    // RFC 4193: 40 random bits, which make a collision unlikely.
    const cidr = `fd${hex(rng.u32() & 0xff, 2)}:${hex(rng.u32() & 0xffff, 4)}:${hex(rng.u32() & 0xffff, 4)}::/64`;
    return canonicalCidr(cidr);
  }
  const start = rng.u32() % COUNT_V4;
  const pool = Array.from({ length: COUNT_V4 }, (_, i) => `10.${FIRST_V4 + ((start + i) % COUNT_V4)}.0.0/16`);
  const choose = (busy: readonly string[]): string | undefined =>
    pool.find((cidr) => !busy.some((other) => cidrsOverlap(cidr, other)));
  return chooseUnrouted(choose, { taken, routed }, 16);
}

/** The IPv4 prefixes and single addresses that this host has or reaches outside the overlay. */
export function routedPrefixes(): string[] {
  const routes = localRoutes();
  const addresses = [
    ...rtnetlink.localIps(),
    ...routes.flatMap(({ via }) => via ?? []),
    ...remoteAddresses(),
  ];
  const all = [...routes.flatMap(({ cidr }) => (isDefault(cidr) ? [] : cidr)), ...addresses.map(hostRoute)];
  return [...new Set(all.filter((cidr) => !cidr.includes(':')))];
}

function hex(value: number, digits: number): string {
  return value.toString(16).padStart(digits, '0');
}
