/**
 * Lets one backup host take over a root that an operator has removed, although the root's other backup host,
 * the partner, is absent.
 *
 * A takeover of the root normally needs both backup hosts (takeovers.ts), for two reasons:
 *
 * 1. Only one side of a partition may take over. That also holds if the partner was removed too, or if the
 *    root has been reinstalled and this host can reach it.
 * 2. The takeover must use the newer replica. Instead, this host checks that the partner's last known record
 *    claims none of the blocks. That record may be outdated. So this host gives inherited blocks away last,
 *    and releases those that the partner claims when it returns.
 */
import { intersect, without } from '../block.ts';
import type { PoolState } from '../state/pool-state.ts';
import type { Replica } from '../state/saved.ts';

/** The name of the absent partner, if this host may take over the root without it. */
export function absentPartner(
  now: number,
  state: PoolState,
  name: string,
  replica: Replica,
  alive: ReadonlySet<string>,
): string | undefined {
  const partner = replica.allocation.backupHosts.find((each) => each.name !== state.self);
  if (partner === undefined || !state.lease.removed.has(name) || !state.isSettled) return undefined;
  if (!replica.isReclaimRequested || replica.isPromised) return undefined;
  const theirs = state.peers.get(partner.name)?.allocation;
  const isRemoved = state.lease.removed.has(partner.name);
  const isReinstalled = alive.has(name) && state.peers.get(name)?.allocation?.incarnation === 0;
  if (!isRemoved && !(isReinstalled && theirs !== undefined && !alive.has(partner.name))) return undefined;
  if ((state.answerOf(partner.name, name)?.rev ?? 0) > replica.allocation.rev) return undefined;
  // This host becomes the root, so no host except these two may be able to take it over.
  const mayBecomeRoot = state.allocation.backupHosts.every(
    ({ incarnation }) =>
      incarnation === replica.incarnation ||
      (incarnation === partner.incarnation && (isRemoved || state.isValid(now))),
  );
  return mayBecomeRoot ? partner.name : undefined;
}

/**
 * Releases the inherited blocks that the root had transferred to the partner without this host's knowledge.
 */
export function yieldToPartner(state: PoolState): void {
  const record = state.peers.get(state.lease.absentPartner ?? '')?.allocation;
  if (record === undefined || !state.sharesLineage(record) || state.mayHaveEnded(record.incarnation)) return;
  const claimed = intersect(intersect(record.allocation.own, state.inherited), state.allocation.own);
  if (claimed.length > 0) state.change({ own: without(state.allocation.own, claimed) });
}
