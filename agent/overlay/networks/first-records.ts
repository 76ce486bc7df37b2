/**
 * Delays the start of a container until the endpoints of the networks that this host has just begun to track have
 * arrived. A container may connect as soon as it runs, and a connection to an address that is still unknown would be
 * refused.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { PassiveNetwork } from './passive.ts';

export interface RecordCounts {
  readonly passive: () => readonly PassiveNetwork[];
  /** The number of endpoints that the hosts of a network announce. */
  readonly announced: (vni: number) => number;
  /** The number of endpoints of a network whose records this host has received. */
  readonly known: (vni: number) => number;
}

/** The pauses between checks. They add up to a little over a second. */
const WAITS_MS = [5, 10, 20, 40, 80, 160, 320, 480] as const;
/** A network counts as newly tracked for this long. Records that are still missing afterwards are not waited for. */
const NEW_MS = 3_000;

/** Never rejects. */
export async function firstRecords({ passive, announced, known }: RecordCounts): Promise<void> {
  for (const waitMs of WAITS_MS) {
    const now = monotonicMs();
    const isMissing = ({ sinceMs, definition: { vni } }: PassiveNetwork): boolean =>
      now - sinceMs < NEW_MS && known(vni) < announced(vni);
    if (!passive().some(isMissing)) return;
    await pause(waitMs);
  }
}
