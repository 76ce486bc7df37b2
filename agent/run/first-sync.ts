/**
 * Waits for the records of other hosts, after a restart and after this host has joined a network, so that
 * containers can resolve the containers of those hosts. Packets are forwarded during the wait. The wait is
 * limited, because all other hosts may be down.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { State } from '../../proto/state/replica/state.ts';
import { waitUntil } from '../cluster/enrolment/wait.ts';
import type { Gossip } from '../cluster/gossip/gossip.ts';
import type { NamesFeature } from '../overlay/names/feature.ts';
import type { PolicyNetworks } from '../overlay/policy/networks.ts';
import type { KeptRules } from '../overlay/policy/rule-store.ts';

const WAIT_MAX_MS = 5_000;
const VIEW_PAUSE_MS = 20;
/**
 * The time for the features to turn the records into rows, and for a host that restarted at the same time to
 * fill its tables.
 */
export const SETTLE_MS = 500;

type Members = Pick<Gossip, 'isAlone' | 'otherAddresses'>;

export function waitForFirstSync(
  gossip: Members,
  state: Pick<State, 'hasAllRecords'>,
  names: Pick<NamesFeature, 'isOpening'>,
): Promise<void> {
  return waitAndSettle(WAIT_MAX_MS, () => hasFirstSync(gossip, state) && !names.isOpening);
}

/** Undefined if this host already has the network's records of all live hosts. */
export function waitForNetwork(
  state: Pick<State, 'hasAllRecordsIn'>,
  vni: number,
): Promise<void> | undefined {
  const hasArrived = (): boolean => state.hasAllRecordsIn(vni);
  return hasArrived() ? undefined : waitAndSettle(WAIT_MAX_MS, hasArrived);
}

/**
 * Returns the wait before a container starts on a network. A host that has just joined may have a network's
 * definition from one host, and still lack its stored rules from another. Only the first containers wait, so
 * that a silent host does not delay every start.
 */
export function waitForRules(
  state: Pick<State, 'hasAllRecordsIn'>,
  networks: Pick<PolicyNetworks, 'find' | 'withMode'>,
  rules: Pick<KeptRules, 'refresh'>,
): (network: string) => Promise<void> {
  let awaited: readonly string[] = [];
  return async (nameOrId) => {
    const network = networks.find(nameOrId)?.network;
    if (network === undefined || network.mode === 'off' || awaited.includes(network.id)) return;

    await waitForNetwork(state, 0);
    rules.refresh();
    awaited = networks.withMode().map(({ id }) => id);
  };
}

/** True if this host has the records of all live hosts, or expects no other host. */
export function hasFirstSync(gossip: Members, state: Pick<State, 'hasAllRecords'>): boolean {
  return gossip.isAlone() ? gossip.otherAddresses().length === 0 : state.hasAllRecords();
}

/** Follows `waitUntil` with a pause, in which the forwarding view processes the records. */
export async function waitAndSettle(limitMs: number, holds: () => boolean): Promise<void> {
  if (limitMs <= 0) return;

  await waitUntil(limitMs, holds, { ref: true });
  await sleep(VIEW_PAUSE_MS);
}
