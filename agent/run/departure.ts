/**
 * Decides what the daemon tells the cluster when it stops.
 *
 * A host that is in use announces that it is down. Other hosts list it as `dead`, hold its records and send it no new
 * connections, so a restart breaks no connection. Any other host leaves the cluster and is listed as `left`.
 */
import type { Feature } from '../platform/feature/feature.ts';
import type { Reconciler } from '../datapath/forwarding/reconciler.ts';
import type { Gossip } from '../cluster/gossip/gossip.ts';
import type { JoinedNetworks } from '../overlay/networks/joined.ts';

export interface DepartureParts {
  readonly gossip: Pick<Gossip, 'leave' | 'announceStop'>;
  readonly joined: Pick<JoinedNetworks, 'list'>;
  readonly reconciler: Pick<Reconciler, 'locals'>;
  /** Whether connections can enter the cluster through a mesh port of this host. */
  readonly hasMeshPorts: () => boolean;
  /** Whether this host is a clone of another one, whose records it must not withdraw. */
  readonly isCopy: () => boolean;
}

export function announceDeparture({
  gossip,
  joined,
  reconciler,
  hasMeshPorts,
  isCopy,
}: DepartureParts): Feature {
  const hasEndpoints = (): boolean =>
    joined.list().some(({ vni, tapMac }) => reconciler.locals(vni, 0, tapMac).count > 0);
  return {
    async close(closing) {
      if (closing === undefined) return;
      const isInUse = !closing.removeTaps && !isCopy() && (hasEndpoints() || hasMeshPorts());
      await (isInUse ? gossip.announceStop() : gossip.leave(isCopy()));
    },
  };
}
