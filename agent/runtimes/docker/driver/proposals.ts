/**
 * Proposes a subnet for a pool if the user gave none.
 *
 * Docker rejects a subnet that overlaps a route or name server of the host, and requests another one. It
 * keeps all rejected pools until one fits and never gives up, so the limit is here. A rejected subnet is
 * recognised by the missing gateway request, which follows an accepted one. Proposing the subnet of another
 * network does no harm, because Docker accepts addresses and gateways outside the pool.
 */
import { subnetOf } from '../../../overlay/networks/host-gateway.ts';
import type { PoolRecord } from './driver-store.ts';
import type { DriverDeps } from './deps.ts';
import { refused } from './refused.ts';
import { freeSubnet } from '../../../overlay/networks/subnets/choice.ts';

const KEPT_MAX = 64;
/** Docker requests the gateway at once. Older pools without one were left by an interrupted request. */
const KEPT_MS = 60_000;

/**
 * If exactly one cluster network is missing from this Docker, proposes its subnet, because the user probably
 * means that one. Otherwise the name decides later, and the addresses are right in any case. Throws
 * OverlaydError.
 */
export function propose(
  deps: Pick<DriverDeps, 'networks' | 'store' | 'rng' | 'now'>,
  family: 4 | 6,
  name: string | undefined,
): string {
  const { networks, store, rng } = deps;
  const pools = [...store.pools.values()];
  const kept = pools.filter((pool) => isKept(deps, pool));
  const named = name === undefined ? undefined : networks.find(name);
  const theirs = named && subnetOf(named, family);
  if (kept.some((pool) => pool.name === name && pool.cidr === theirs)) {
    throw refused(
      'OVL_DOCKER_POOLS',
      `the subnet of network "${name}" overlaps with a route or a name server of this host`,
      `Use --subnet ${theirs}: Docker does not check an explicit subnet for overlaps.`,
    );
  }
  if (kept.length >= KEPT_MAX) {
    throw refused(
      'OVL_DOCKER_POOLS',
      'every subnet that overlayd proposes overlaps with a route of this host',
      'Specify a subnet with --subnet.',
    );
  }
  if (theirs !== undefined) return theirs;
  const all = networks.list();
  if (name === undefined) {
    const here = new Set(pools.map(({ cidr }) => cidr));
    const attached = new Set([...store.networks.values()].flatMap(({ overlay }) => overlay?.id ?? []));
    const missing = all
      .filter((network) => network.createdBy !== '' && !attached.has(network.id))
      .filter((network) => networks.role.mayUse(network.name))
      .flatMap((network) => subnetOf(network, family) ?? [])
      .filter((cidr) => !here.has(cidr));
    if (missing.length === 1 && missing[0] !== undefined) return missing[0];
  }
  const known = all.flatMap((network) => subnetOf(network, family) ?? []);
  const free = freeSubnet(
    family,
    [...known, ...networks.reservedSubnets(), ...pools.map(({ cidr }) => cidr)],
    rng,
    networks.routedPrefixes(),
  );
  if (free !== undefined) return free;
  throw refused(
    'OVL_DOCKER_POOLS',
    'overlayd has no free subnet left to propose',
    'Specify a subnet with --subnet.',
  );
}

/** Docker was offered this subnet in this run, and requests another one instead of its gateway. */
function isKept({ store, now }: Pick<DriverDeps, 'store' | 'now'>, pool: PoolRecord): boolean {
  const ageMs = now() - pool.sinceMs;
  if (pool.isGiven || pool.network !== undefined || ageMs < 0 || ageMs >= KEPT_MS) return false;
  return !store.isInherited(pool) && store.addresses(pool.id).length === 0;
}
