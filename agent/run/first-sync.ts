/**
 * Delays the end of a restart until running containers can resolve the containers that other hosts started meanwhile.
 * Packets are forwarded during the wait. The wait is limited, because all other hosts may be down.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { State } from '../../proto/state/replica/state.ts';
import { monotonicMs } from '../platform/base/clock.ts';
import type { Gossip } from '../cluster/gossip/gossip.ts';
import type { NamesFeature } from '../overlay/names/feature.ts';

const WAIT_MAX_MS = 5_000;
const POLL_MS = 20;

export async function waitForFirstSync(
  gossip: Pick<Gossip, 'isAlone' | 'otherAddresses'>,
  state: Pick<State, 'hasAllRecords'>,
  names: Pick<NamesFeature, 'isOpening'>,
): Promise<void> {
  const deadlineMs = monotonicMs() + WAIT_MAX_MS;
  for (let isDone = false; !isDone && monotonicMs() < deadlineMs;) {
    const isSynced = gossip.isAlone() ? gossip.otherAddresses().length === 0 : state.hasAllRecords();
    isDone = isSynced && !names.isOpening;
    // The last pause lets the forwarding view process the records.
    await sleep(POLL_MS);
  }
}
