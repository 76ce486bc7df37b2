/**
 * Applies an update to the network that has replaced the updated one during a partition: the older network
 * of that name after a merge, or a network that was created after the removal. The operator did not know that
 * successor, so only a mode or guard that is at least as strict carries over, or a list of egress hosts.
 * A successor also gets the egress hosts that its creator did not know.
 */
import { hlcMs } from '../state/records/hlc.ts';
import type { MadeNetwork } from '../state/values/network.ts';
import type { GoneNetwork } from '../state/values/network-gone.ts';
import { timeOf, withTime } from './change-times.ts';
import type { Labels } from './change-times.ts';
import { distinctLabels, lastEgressLabels } from './last-protection.ts';
import {
  BOTH_FAMILIES,
  RESERVED_GATEWAY_LABEL,
  UNTIMED_REVISION,
  needsHostGateway,
  revised,
  withOptionOf,
} from './option-merge.ts';
import { INHERITED_OPTIONS, MASQUERADE_LABEL, levelOf, strictness } from './protections.ts';

/**
 * The revision with the updates that the network has missed, if there are any. `aliases` has the known
 * versions of its aliases, and `removals` has the removals of its name.
 */
export function withMissedUpdates(
  network: MadeNetwork,
  aliases: readonly MadeNetwork[],
  removals: readonly GoneNetwork[],
): MadeNetwork | undefined {
  const { hlc, revision } = network.made;
  if (revision >= UNTIMED_REVISION) return undefined;
  const createdMs = hlcMs(hlc);
  const isEarlier = ({ atMs }: GoneNetwork): boolean => atMs <= createdMs;
  // The labels of an unchanged list are not read again.
  const earlier = removals.every(isEarlier) ? removals : removals.filter(isEarlier);
  const predecessors = distinctLabels(earlier);
  let { labels } = network.made;
  for (const option of INHERITED_OPTIONS) {
    if (option === 'egressVia' && !mayHaveEgressHosts(network)) continue;
    const missed = option === 'egressVia' && missedEgressLabels(network, earlier);
    if (missed) labels = withOptionOf(labels, missed, option);
    // An option without a time was named at the creation, or the creator ran 0.4.0.
    const sources = [
      ...aliases.map(({ made }) => made.labels),
      ...(timeOf(labels, option) < 0 ? [] : predecessors),
    ];
    const latest = sources.reduce<Labels>((a, b) => (timeOf(b, option) > timeOf(a, option) ? b : a), labels);
    if (latest !== labels && strictness(latest, option) >= Math.max(1, strictness(labels, option)))
      labels = withOptionOf(labels, latest, option);
  }
  return labels === network.made.labels ? undefined : revised(network, labels);
}

/** The egress hosts of a removed network, if its successor lacks them without a later command. */
export function missedEgressLabels(
  { name, made }: MadeNetwork,
  removals: readonly GoneNetwork[],
): Labels | undefined {
  const last = lastEgressLabels(removals, name);
  if (strictness(last, 'egressVia') <= strictness(made.labels, 'egressVia')) return undefined;
  const atMs = Math.max(0, timeOf(last, 'egressVia'));
  const isTurnedOff = timeOf(made.labels, 'egressVia') > atMs || made.revision >= UNTIMED_REVISION;
  return isTurnedOff ? undefined : withTime(last, 'egressVia', atMs);
}

/** Egress hosts need NAT, and a gateway address that no router of the user may hold. */
function mayHaveEgressHosts({ gateway, made }: MadeNetwork): boolean {
  if (made.internal || levelOf(made, 'no-host-gateway') > 0) return false;
  const isReserved = needsHostGateway(made) || made.labels[RESERVED_GATEWAY_LABEL] === BOTH_FAMILIES;
  return made.labels[MASQUERADE_LABEL] !== 'false' && (isReserved || gateway + made.gateway6 === '');
}
