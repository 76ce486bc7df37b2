/** Describes the aliases of a container that exceed a limit, for the log and for the doctor. */
import { ALIASES_MAX, ALIAS_MAX_BYTES, limitAliases } from '../../../proto/state/values/aliases.ts';
import type { Finding } from '../../base/finding.ts';

const SHOWN_MAX = 10;

/** Returns undefined if all aliases are announced. */
export function omittedAliases(
  container: string,
  network: string,
  aliases: readonly string[],
): Finding | undefined {
  const { omitted } = limitAliases(aliases);
  if (omitted.length === 0) return undefined;
  const shown = omitted
    .slice(0, SHOWN_MAX)
    .map((alias) => JSON.stringify(alias.slice(0, ALIAS_MAX_BYTES + 1)));
  const more = omitted.length > SHOWN_MAX ? ` and ${omitted.length - SHOWN_MAX} more` : '';
  return {
    check: 'names',
    severity: 'warn',
    what: `other hosts cannot resolve these aliases of container "${container}" on network "${network}": ${shown.join(', ')}${more}`,
    cure: `Give the container at most ${ALIASES_MAX} aliases on each network, counting its name, short ID and host name, each of at most ${ALIAS_MAX_BYTES} bytes.`,
  };
}
