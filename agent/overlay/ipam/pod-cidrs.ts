/**
 * Addresses outside the ranges. A label of a network can limit its ranges to a shared part of each subnet.
 * Kubernetes assigns the rest to its Nodes, as podCIDRs (agent/runtimes/kubernetes/pod-cidr.ts).
 *
 * A Node that has a podCIDR never falls back to its ranges, because they may be outside kube-proxy's
 * `clusterCIDR`. Addresses in use are tracked in the pool's space, like those of the ranges.
 */
import type { Block } from '../../../proto/ipam/block.ts';
import { anyHolds, holds, isInside, total } from '../../../proto/ipam/block.ts';
import type { Taking } from '../../../proto/ipam/pool/range-pool.ts';
import { isWithin, parseSubnet } from '../../../proto/prefix.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Labels } from '../networks/options.ts';
import type { EndpointSeen } from './collisions.ts';
import type { AddressRequest, HostRange } from './interface.ts';
import type { NetworkPool } from './network-pool.ts';

/** Lists the shared part of each subnet, separated by a comma. */
export const RANGES_LABEL = 'overlayd.ranges';

/** The shared part of a subnet as a CIDR. Undefined if the whole subnet is divided into ranges. */
export function sharedPartOf(labels: Labels, subnet: string): string | undefined {
  const whole = parseSubnet(subnet);
  return labels[RANGES_LABEL]?.split(',').find((text) => {
    const part = parseSubnet(text);
    return part !== undefined && whole !== undefined && isWithin(part, whole);
  });
}

/**
 * Whether all known ranges keep to a shared part. A pool that was created without regard to the label
 * has the whole subnet.
 */
export function leavesRoomForPodCidrs({ shared, pool: { view } }: NetworkPool): boolean {
  if (shared === undefined) return false;
  const others = Array.from(view.peers.values(), (peer) => peer.allocation?.allocation.own ?? []);
  return [view.allocation.own, ...others].every((own) => own.every((block) => isInside(block, shared)));
}

/** Returns undefined if the ranges must serve the request. Throws OverlaydError. */
export function takeFromPodCidr(
  pool: NetworkPool,
  address: bigint | undefined,
  { askers = [], isFixed = false }: Pick<AddressRequest, 'askers' | 'isFixed'>,
): Taking | undefined {
  const { space } = pool.pool;
  const own = pool.podCidr;
  if (address !== undefined) {
    if (!leavesRoomForPodCidrs(pool) || holds(pool.shared!, address) || !holds(pool.subnet, address))
      return undefined;
    if (space.isSpecial(address)) return { reason: 'special' };
    if (space.isUsed(address)) return { reason: 'used' };
    if (!anyHolds(own?.blocks ?? [], address)) throw reservedForNodes(pool, address);
  } else if (own === undefined) return undefined;
  const found = address ?? space.next(own!.blocks, askers);
  if (found === undefined) throw own!.obstacle ?? exhausted(pool, own!.blocks);
  space.use(found, { name: '', isFixed });
  pool.pool.markUnsaved();
  return { address: found };
}

/** Why this host's podCIDR has no address for a new container. */
export function whyNoPodAddress(pool: NetworkPool): OverlaydError | undefined {
  const own = pool.podCidr;
  if (own === undefined || pool.pool.space.count(own.blocks) > 0n) return undefined;
  return own.obstacle ?? exhausted(pool, own.blocks);
}

function reservedForNodes(pool: NetworkPool, address: bigint): OverlaydError {
  return new OverlaydError(
    'OVL_ADDRESS_INVALID',
    `${pool.text(address)} of network "${pool.network.name}" is reserved for the podCIDR of a Kubernetes Node`,
    { hint: `Choose an address in ${pool.blockText(pool.shared!)}.`, exitCode: 2 },
  );
}

function exhausted(pool: NetworkPool, blocks: readonly Block[]): OverlaydError {
  const cidrs = blocks.map((block) => pool.blockText(block)).join(', ');
  return new OverlaydError('OVL_ADDRESSES_EXHAUSTED', `no address is free in this Node's podCIDR ${cidrs}`, {
    hint: "Move pods to other Nodes, and set the kubelet's maxPods below the size of the podCIDR.",
  });
}

/** The rows of `overlayd networks ranges`. Only Nodes know the podCIDRs. */
export function podCidrRows(pool: NetworkPool, self: string, endpoints: Iterable<EndpointSeen>): HostRange[] {
  const all = pool.podCidrs;
  if (all.size === 0) return [];
  const counts = new Map<string, number>();
  for (const { owner } of endpoints) counts.set(owner, (counts.get(owner) ?? 0) + 1);
  return Array.from(all, ([host, blocks]) => {
    const free = pool.pool.space.count(blocks) - BigInt(host === self ? 0 : (counts.get(host) ?? 0));
    return {
      host,
      family: pool.family,
      cidrs: blocks.map((block) => pool.blockText(block)),
      docker: [],
      guardians: [],
      moving: [],
      free: free <= 0n ? '0' : `${host === self ? '' : '>='}${free}`,
      isPodCidr: true,
    };
  });
}

/** The numbers of the metrics. Undefined if this host allocates from its ranges. */
export function podCidrTotals(pool: NetworkPool): { owned: bigint; free: bigint } | undefined {
  const blocks = pool.podCidr?.blocks;
  return blocks && { owned: total(blocks), free: pool.pool.space.count(blocks) };
}
