/**
 * Keeps the first moments of a run from being reported as faults.
 *
 * The packet core forwards before the daemon has filled its tables, and would refuse connections to
 * destinations that it does not know yet. It stays silent instead, so clients retransmit. Likewise, this host
 * answers no echo request before it has the records of the sender. It announces that it is starting, so that
 * no host takes the silence for a firewall.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { WAITS } from '../../proto/lag.ts';
import { CAPABILITY } from '../../proto/swim/meta.ts';
import type { Dataplane } from '../datapath/dataplane/dataplane.ts';
import { hasMeshRoute } from '../overlay/ports/mesh-targets.ts';
import type { Feature } from '../platform/feature/feature.ts';
import { SETTLE_MS, hasFirstSync, waitAndSettle } from './first-sync.ts';
import type { OverlayLayer } from './layers/overlay.ts';

/**
 * The longest restart of another host that connections are promised to survive. That host may also never
 * return.
 */
const WAIT_MAX_MS = 30_000;
/** On a busy host, the data path can need some seconds more than the main thread. */
const ECHO_WAIT_MAX_MS = 15_000;

type Parts = Pick<OverlayLayer, 'dataplane' | 'gossip' | 'state' | 'links' | 'endpoints' | 'namesCache'>;

/** Call it before the core gets its first network. */
export function beginStartPhase(dataplane: Pick<Dataplane, 'apply'>): void {
  dataplane.apply([{ op: 'starting', isStarting: true }]);
}

/** Call it when all layers are open. The phase ends once the records of the other hosts have arrived. */
export function endStartPhase(parts: Parts): Feature {
  const stopping = new AbortController();
  void endAfterSync(parts, stopping.signal);
  return { close: () => stopping.abort() };
}

async function endAfterSync(parts: Parts, stopping: AbortSignal): Promise<void> {
  const { dataplane, gossip, state, links, endpoints, namesCache } = parts;
  const allowErrors = (): void => dataplane.apply([{ op: 'starting', isStarting: false }]);
  const waitFor = (isDone: () => boolean, maxMs = WAIT_MAX_MS): Promise<void> =>
    waitAndSettle(maxMs, () => stopping.aborted || isDone());
  const isEchoed = (): boolean =>
    gossip.isAlone() || links.echo.status().some((echo) => echo.state === 'open');

  const isInUse = endpoints.list().length > 0 || hasMeshRoute();
  if (isInUse) {
    void waitFor(() => hasFirstSync(gossip, state) && !namesCache.isAwaitingRecords).then(async () => {
      await sleep(SETTLE_MS, undefined, { ref: false });
      if (!stopping.aborted) allowErrors();
    });
  } else allowErrors();

  await waitFor(() => hasFirstSync(gossip, state));
  const { swim } = gossip;
  if (swim.isCautious)
    await waitFor(() => hasFirstSync(gossip, state) || !swim.isCautious, WAITS.firstSync.cautious.ms);

  // A host that is being set up does not wait, because its operator should learn of a firewall at once.
  if (isInUse) await waitFor(isEchoed, ECHO_WAIT_MAX_MS);
  // Another host in standby responds to this host's handshakes only while it is starting.
  await waitFor(() => !dataplane.isStandby);
  if (!stopping.aborted) gossip.setCapability(CAPABILITY.starting, false);
}
