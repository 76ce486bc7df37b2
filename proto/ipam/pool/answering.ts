/**
 * Handles another host's request for addresses: starts a transfer to that host, or returns the reason for a
 * refusal.
 */
import type { AllocationRecord } from '../allocation.ts';
import type { Ask, Refusal } from '../ask.ts';
import { anyHolds, sizeOf, without } from '../block.ts';
import type { Block } from '../block.ts';
import { isForStandby } from '../closed/reserve.ts';
import { shareFirst } from '../closed/twins.ts';
import { offer, offerFirst } from '../replication/transfers.ts';
import type { Space } from '../space.ts';
import type { PoolState } from '../state/pool-state.ts';

export interface Owner {
  readonly state: PoolState;
  readonly space: Space;
  readonly alive: ReadonlySet<string>;
}

/** Returns undefined if a transfer to the requester has started or is already in progress. */
export function answerAsk(now: number, owner: Owner, from: string, ask: Ask): Refusal | undefined {
  const { state, space } = owner;
  const isFirst = ask.incarnation === 0;
  if (!state.isValid(now))
    return isFirst && state.replicas.has(from) && state.backupHostsAre(from) ? 'copy-unsure' : 'not-ready';
  const record = state.peers.get(from)?.allocation;
  if (!isFirst && (record?.incarnation !== ask.incarnation || !state.sharesLineage(record)))
    return 'other-lineage';
  if (ask.isQuery === true)
    return ask.address !== undefined && anyHolds(state.allocation.own, ask.address)
      ? 'address-taken'
      : 'not-mine';
  if (isFirst && state.replicas.has(from)) return undefined;
  const { transfers, docker } = state.allocation;
  if (transfers.some(({ to, incarnation }) => to === from && incarnation === ask.incarnation))
    return undefined;
  if (!hasBackup(owner)) return 'backup-host-away';
  const free = state.forEndpoints(now);
  if (ask.address !== undefined && !anyHolds(free, ask.address))
    return anyHolds(docker, ask.address) ? 'address-taken' : 'not-mine';
  const blocks =
    ask.address === undefined
      ? shareFirst(state, free)
          .flatMap((part) => toGive(owner, part, ask.bits, record))
          .slice(0, 1)
      : space.toGiveAt(free, ask.address, from, ask.bits);
  const [block] = blocks;
  if (block === undefined) return ask.address === undefined ? 'nothing-free' : 'address-taken';
  return isFirst || record === undefined
    ? offerFirst(now, state, from, ask.session, block)
    : offer(state, from, record, blocks);
}

/**
 * Gives inherited blocks last. A removed host may still use their addresses, and an absent partner may still
 * claim them (removed-root.ts).
 */
function toGive(
  { state, space }: Owner,
  free: readonly Block[],
  bits: number | undefined,
  requester: AllocationRecord | undefined,
): Block[] {
  const choose = (blocks: readonly Block[]): Block | undefined => {
    // Operators choose low static addresses, which would be unavailable while the standby is down.
    const highest =
      bits !== undefined && isForStandby(state, requester, bits) && space.largestFree(blocks, bits);
    return highest && highest.bits === bits && space.count(blocks) > sizeOf(highest)
      ? highest
      : space.toGive(blocks, bits)[0];
  };
  const any = choose(free);
  if (any === undefined) {
    // A standby gives its last address too, so that other hosts can fill the subnet.
    const isStandby = state.closed.members?.role === 'permanent' && space.used.size === 0;
    const last = isStandby ? space.next(free) : undefined;
    return last === undefined ? [] : [{ base: last, bits: 0 }];
  }
  const certain = choose(without(free, state.inherited));
  if (certain === undefined) return [any];
  // Ever smaller blocks would fill the records of a fleet.
  const isLargeEnough = state.closed.members !== undefined && certain.bits >= (bits ?? any.bits - 1);
  return [isLargeEnough || state.lease.absentPartner !== undefined ? certain : any];
}

/** Whether a live backup host can commit a change. */
function hasBackup({ state, alive }: Owner): boolean {
  const { backupHosts } = state.allocation;
  if (backupHosts.length === 0) return true;
  const there = backupHosts.filter(({ name }) => alive.has(name)).length;
  return state.isSettled ? there > 0 : there === backupHosts.length;
}
