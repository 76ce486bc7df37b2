/**
 * Connects the fast path with the layers above it. They know when this run's tables are filled, and whether
 * this host belongs to a cluster.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { everySeconds } from '../platform/base/beat.ts';
import { unwatchAll } from '../platform/base/signal.ts';
import type { Feature } from '../platform/feature/feature.ts';
import { SETTLE_MS, hasFirstSync, waitAndSettle } from './first-sync.ts';
import type { EgressHostsFeature } from '../overlay/egress-hosts/feature.ts';
import type { PolicyFeature } from '../overlay/policy/feature.ts';
import type { ClusterLayer } from './layers/cluster.ts';

/**
 * The other hosts may all be down. The entries of the earlier run follow no changes, so they must not stay in
 * use for long.
 */
const SYNC_WAIT_MAX_MS = 10_000;

export type FastPathControlParts = Pick<
  ClusterLayer,
  'dataplane' | 'fastPath' | 'gossip' | 'state' | 'swim' | 'keys' | 'identities'
> & {
  readonly policy: Pick<PolicyFeature, 'hasTightened' | 'tightened'>;
  readonly egressHosts: Pick<EgressHostsFeature, 'hasOptionChanged' | 'optionChanged'>;
};

/** Call it when all endpoints of the earlier run are open. */
export async function controlFastPath(parts: FastPathControlParts): Promise<Feature> {
  const { fastPath, gossip, swim, keys, identities, policy, egressHosts } = parts;
  const followMembership = (): void => {
    if (keys.isClosed) fastPath.enterClosedCluster();
    if (identities.revokedSelf() !== undefined) fastPath.suspend('revoked');
    else fastPath.suspend(swim.self.state === 'left' ? 'left' : undefined);
  };

  const stopping = new AbortController();
  // The entries of the earlier run would let connections pass that a stricter policy mode forbids, or
  // that must now leave via another host.
  const isOutdated = policy.hasTightened || egressHosts.hasOptionChanged;
  if (fastPath.isInherited && !isOutdated) void takeOverAfterSync(parts, stopping.signal);
  else await fastPath.takeOver();

  followMembership();
  const close = unwatchAll(
    gossip.left.watch(followMembership),
    gossip.changed.clusterRecords.watch(followMembership),
    // A rejoin has no signal, and a revocation can also arrive as a notice.
    everySeconds(1, followMembership),
    ...[policy.tightened, egressHosts.optionChanged].map((signal) =>
      signal.watch(() => {
        stopping.abort();
        if (fastPath.isInherited) void fastPath.takeOver();
      }),
    ),
    () => stopping.abort(),
  );
  return { close };
}

async function takeOverAfterSync(
  { dataplane, fastPath, gossip, state }: FastPathControlParts,
  stopping: AbortSignal,
): Promise<void> {
  await waitAndSettle(SYNC_WAIT_MAX_MS, () => stopping.aborted || hasFirstSync(gossip, state));
  // A core in standby would write no entries.
  await waitAndSettle(Infinity, () => stopping.aborted || !dataplane.isStandby);

  await sleep(SETTLE_MS, undefined, { ref: false });
  if (!stopping.aborted) await fastPath.takeOver();
}
