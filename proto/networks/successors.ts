/**
 * Applies an update to the network that has replaced the updated one during a partition: the older network
 * of that name after a merge, or a network that was created after the removal. The operator did not know that
 * successor, so only a mode or guard that is at least as strict carries over.
 */
import { hlcMs } from '../state/records/hlc.ts';
import type { MadeNetwork } from '../state/values/network.ts';
import type { GoneNetwork } from '../state/values/network-gone.ts';
import { timeOf } from './change-times.ts';
import type { Labels } from './change-times.ts';
import { UNTIMED_REVISION, revised, withOptionOf } from './option-merge.ts';
import { INHERITED_OPTIONS, strictness } from './protections.ts';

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
  const predecessors = removals
    .filter(({ atMs }) => atMs <= hlcMs(hlc))
    .map((gone) => gone.protection?.labels ?? {});
  let { labels } = network.made;
  for (const option of INHERITED_OPTIONS) {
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
