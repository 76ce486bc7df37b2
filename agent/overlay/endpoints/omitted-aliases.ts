/** Describes the aliases of a container that exceed a limit, for the log and for the doctor. */
import { ALIASES_MAX, ALIAS_MAX_BYTES, limitAliases } from '../../../proto/state/values/aliases.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { limitFinding, listed } from '../../platform/base/findings/limits.ts';
import type { Workload } from './endpoint.ts';

export function omittedAliases(network: string, { name, aliases = [] }: Workload): Finding[] {
  const { omitted } = limitAliases(aliases);
  if (omitted.length === 0) return [];
  const shown = listed(omitted.map((alias) => JSON.stringify(alias.slice(0, ALIAS_MAX_BYTES + 1))));
  return [
    limitFinding(
      `other hosts cannot resolve these aliases of container "${name}" on network "${network}": ${shown}`,
      `Give the container at most ${ALIASES_MAX} aliases on each network, counting its name, short ID and host name, each of at most ${ALIAS_MAX_BYTES} bytes.`,
    ),
  ];
}
