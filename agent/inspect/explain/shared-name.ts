/** Warns if the destination's name leads to unrelated containers, of which a trace follows only one. */
import { nameConflicts } from '../../overlay/services/name-conflicts.ts';
import type { ConflictSources } from '../../overlay/services/name-conflicts.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import { describeContainer } from '../../overlay/services/conflict-findings.ts';
import type { Directory } from './directory.ts';
import { hasAddress, hasVirtualIp } from './networks.ts';
import type { Warning } from './schemas.ts';

const SHOWN_MAX = 3;
const FIX =
  'Remove or separate the containers, or declare them as replicas. "overlayd doctor" on their hosts shows how.';

/** `given` is the destination as the user wrote it, and `ip` is the address that the trace has used. */
export function sharedNameWarning(
  sources: ConflictSources,
  directory: Directory,
  given: string,
  ip: string,
): Warning | undefined {
  const network = directory.networks.find(
    (each) => each.index !== undefined && (hasAddress(each, ip) || hasVirtualIp(each, ip)),
  );
  if (network === undefined) return undefined;

  const name = directory.serviceAt(ip, network)?.name ?? bareName(given, network.name);
  const conflict = nameConflicts(sources, network.vni).find(({ names }) => names.includes(name));
  if (conflict === undefined) return undefined;

  const why = conflict.kind === 'copies' ? 'are not declared as replicas' : 'belong to different projects';
  const containers = listed(conflict.containers.map(describeContainer), SHOWN_MAX);
  return {
    detail: `Connections to "${name}" are balanced over containers that ${why}: ${containers}.`,
    fix: FIX,
  };
}

/** Removes what a DNS query may add to a name, as in `tasks.db.blue.`. */
function bareName(given: string, network: string): string {
  const name = given.toLowerCase().replace(/^tasks\.|\.$/g, '');
  const suffix = `.${network.toLowerCase()}`;
  return name.endsWith(suffix) ? name.slice(0, -suffix.length) : name;
}
