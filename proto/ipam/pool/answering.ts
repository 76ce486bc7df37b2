/**
 * Handles another host's request for addresses: starts a transfer to that host, or returns the reason for a
 * refusal.
 */
import type { AllocationRecord } from '../allocation.ts';
import type { Ask, Refusal } from '../ask.ts';
import { anyHolds, sizeOf, without } from '../block.ts';
import type { Block } from '../block.ts';
import { isForStandby } from '../rules/reserve.ts';
import { shareFirst } from '../rules/twins.ts';
import { offer } from '../replication/transfers.ts';
import type { Space } from '../space.ts';
import type { PoolState } from '../state/pool-state.ts';

export interface Owner {
  readonly state: PoolState;
  readonly space: Space;
  readonly alive: ReadonlySet<string>;
}

/** Returns undefined if a transfer to the requester has started or is already in progress. */
export function answerAsk(owner: Owner, from: string, ask: Ask): Refusal | undefined {
  const { state, space, alive } = owner;
  if (!state.isReady) return 'not-ready';
  const record = state.peers.get(from)?.allocation;
  if (record?.incarnation !== ask.incarnation || !state.sharesLineage(record)) return 'other-lineage';
  if (ask.isQuery === true)
    return ask.address !== undefined && anyHolds(state.allocation.own, ask.address)
      ? 'address-taken'
      : 'not-mine';
  const { transfers, docker, backupHosts } = state.allocation;
  if (transfers.some(({ to, incarnation }) => to === from && incarnation === ask.incarnation))
    return undefined;
  if (backupHosts.some(({ name }) => !alive.has(name))) return 'backup-host-away';
  const free = state.forEndpoints();
  if (ask.address !== undefined && !anyHolds(free, ask.address))
    return anyHolds(docker, ask.address) ? 'address-taken' : 'not-mine';
  const blocks =
    ask.address === undefined
      ? shareFirst(state, free)
          .flatMap((part) => [space.outsideServices(part), part])
          .flatMap((part) => toGive(owner, part, ask.bits, record))
          .slice(0, 1)
      : space.toGiveAt(free, ask.address, from, ask.bits);
  if (blocks.length === 0) return ask.address === undefined ? 'nothing-free' : 'address-taken';
  return offer(state, from, record, blocks);
}

/** Gives inherited blocks last, because a removed host may still use their addresses. */
function toGive(
  { state, space }: Owner,
  free: readonly Block[],
  bits: number | undefined,
  requester: AllocationRecord,
): Block[] {
  const choose = (blocks: readonly Block[]): Block | undefined => {
    // Operators choose low static addresses, which would be unavailable while the standby is down.
    const highest =
      bits !== undefined && isForStandby(state, requester, bits) && space.largestFree(blocks, bits);
    return highest && highest.bits === bits && space.count(blocks) > sizeOf(highest)
      ? highest
      : space.toGive(blocks, bits);
  };
  const any = choose(free);
  if (any === undefined) return [];
  const certain = choose(without(free, state.inherited));
  if (certain === undefined) return [any];
  // Ever smaller blocks would fill the records of a fleet.
  const isLargeEnough = certain.bits >= (bits ?? any.bits - 1);
  return [isLargeEnough ? certain : any];
}
