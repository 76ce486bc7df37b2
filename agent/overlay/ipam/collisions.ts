/** Finds address collisions by comparing announced endpoints with the owners of ranges. */
import { anyHolds, parseAddress } from '../../../proto/ipam/block.ts';
import type { AddressCollision } from './interface.ts';
import type { NetworkPool } from './network-pool.ts';

/** An announced endpoint. */
export interface EndpointSeen {
  readonly mac: number;
  readonly owner: string;
  readonly ips: readonly string[];
  /** Its host is dead; the record is kept for a while. */
  readonly held?: boolean;
}

const SHOWN_MAX = 1_000;
/**
 * For each pool, the announced addresses as numbers. Null stands for an address outside the pool's subnet.
 */
const PARSED = new WeakMap<NetworkPool, Map<string, bigint | null>>();
/** An endpoint usually has two addresses. The others are those of former endpoints. */
const PARSED_PER_ENDPOINT = 4;

/**
 * All endpoints are compared after a change of one, so the returned function parses each address only once.
 */
function parserFor(pool: NetworkPool, endpointCount: number): (ip: string) => bigint | undefined {
  const parsed = PARSED.get(pool) ?? new Map<string, bigint | null>();
  PARSED.set(pool, parsed);
  if (parsed.size > PARSED_PER_ENDPOINT * endpointCount) parsed.clear();
  return (ip) => {
    if (!parsed.has(ip)) {
      const address = parseAddress(ip, pool.family);
      parsed.set(ip, address !== undefined && anyHolds([pool.subnet], address) ? address : null);
    }
    return parsed.get(ip) ?? undefined;
  };
}

/**
 * Announced addresses that this host did not allocate, each with its host; undefined if several hosts
 * announce it.
 */
export function seenAddresses(
  pool: NetworkPool,
  endpoints: readonly EndpointSeen[],
): Map<bigint, string | undefined> {
  const seen = new Map<bigint, string | undefined>();
  const addressOf = parserFor(pool, endpoints.length);
  for (const { ips, owner } of endpoints) {
    for (const ip of ips) {
      const address = addressOf(ip);
      if (address === undefined || pool.pool.space.isUsed(address)) continue;
      seen.set(address, !seen.has(address) || seen.get(address) === owner ? owner : undefined);
    }
  }
  return seen;
}

export function findCollisions(
  pool: NetworkPool,
  endpoints: readonly EndpointSeen[],
  self: string,
): AddressCollision[] {
  const { gateway } = pool;
  const claims = new Map<bigint, Map<number, string>>();
  const addressOf = parserFor(pool, endpoints.length);
  for (const { mac, owner, ips } of endpoints) {
    for (const ip of ips) {
      const address = addressOf(ip);
      if (address === undefined || address === gateway) continue;
      const of = claims.get(address) ?? new Map<number, string>();
      claims.set(address, of.set(mac, owner));
    }
  }
  const collisions: AddressCollision[] = [];
  const ownerOf = indexOf(ownersOf(pool, self));
  for (const [address, macs] of claims) {
    if (collisions.length >= SHOWN_MAX) break;
    const owner = ownerOf(address);
    if (macs.size === 1 && (owner === undefined || owner.host === macs.values().next().value)) continue;
    const hosts = [...new Set(macs.values())].sort();
    const place = { address: pool.text(address), hosts, owner: owner?.host };
    if (macs.size > 1) collisions.push({ ...place, kind: 'duplicate' });
    else if (owner !== undefined)
      collisions.push({ ...place, kind: anyHolds(owner.docker, address) ? 'docker-range' : 'foreign' });
  }
  for (const address of pool.reclaimed) {
    if (collisions.length >= SHOWN_MAX) break;
    const owner = ownerOf(address)?.host;
    collisions.push({ address: pool.text(address), hosts: [self], owner, kind: 'reclaimed' });
  }
  return collisions;
}

interface Owner {
  readonly host: string;
  readonly own: readonly { base: bigint; bits: number }[];
  readonly docker: readonly { base: bigint; bits: number }[];
}

/** The returned function finds the first owner of an address, with one lookup for each size of block. */
function indexOf(owners: readonly Owner[]): (address: bigint) => Owner | undefined {
  const bySize = new Map<bigint, Map<bigint, number>>();
  for (const [index, { own }] of [...owners.entries()].toReversed())
    for (const { base, bits } of own)
      bySize.getOrInsertComputed(BigInt(bits), () => new Map()).set(base >> BigInt(bits), index);
  return (address) => {
    let first = owners.length;
    for (const [bits, blocks] of bySize) first = Math.min(first, blocks.get(address >> bits) ?? first);
    return owners[first];
  };
}

function ownersOf(pool: NetworkPool, self: string): Owner[] {
  const { view } = pool.pool;
  const owners: Owner[] = [{ host: self, own: view.allocation.own, docker: view.allocation.docker }];
  for (const [host, { allocation: record }] of view.peers) {
    if (record === undefined || record.incarnation === 0 || view.newOwners.has(record.incarnation)) continue;
    if (!view.allocation.takenOver.includes(record.incarnation))
      owners.push({ host, own: record.allocation.own, docker: record.allocation.docker });
  }
  for (const [host, own] of pool.podCidrs) owners.push({ host, own, docker: [] });
  return owners;
}
