/**
 * Applies an update to the network that has replaced the updated one during a partition: a twin that it has
 * merged into, or a network that was created after its removal. The operator did not know that successor, so
 * only a mode or guard that is at least as strict carries over.
 */
import { hlcMs } from '../state/records/hlc.ts';
import type { MadeNetwork } from '../state/values/network.ts';
import type { GoneNetwork } from '../state/values/network-gone.ts';
import { timeOf } from './change-times.ts';
import type { Labels } from './change-times.ts';
import { UNTIMED_REVISION, revised, withOptionOf } from './option-merge.ts';
import { INHERITED_OPTIONS, strictness } from './protections.ts';

/**
 * The revision with the updates that the network has missed, if there are any. `twins` has the known versions
 * of its aliases, and `removals` those of its name.
 */
export function withMissedUpdates(
  network: MadeNetwork,
  twins: readonly MadeNetwork[],
  removals: readonly GoneNetwork[],
): MadeNetwork | undefined {
  const { hlc, revision } = network.made;
  if (revision >= UNTIMED_REVISION) return undefined;
  const formers = removals
    .filter(({ atMs }) => atMs <= hlcMs(hlc))
    .map((gone) => gone.protection?.labels ?? {});
  let { labels } = network.made;
  for (const option of INHERITED_OPTIONS) {
    // An option without a time was named at the creation, or the creator ran 0.4.0.
    const sources = [...twins.map(({ made }) => made.labels), ...(timeOf(labels, option) < 0 ? [] : formers)];
    const latest = sources.reduce<Labels>((a, b) => (timeOf(b, option) > timeOf(a, option) ? b : a), labels);
    if (latest !== labels && strictness(latest, option) >= Math.max(1, strictness(labels, option)))
      labels = withOptionOf(labels, latest, option);
  }
  return labels === network.made.labels ? undefined : revised(network, labels);
}
