/**
 * Names as identities. Clustered software binds to its own name, joins the other containers of that name, and
 * names its peers by reverse lookups. A virtual IP serves none of these, and neither does a shared name.
 */
import type { Winner } from '../view/network-table.ts';
import { backendsOf, isServing } from './backends.ts';
import { SHORT_ID } from './services.ts';

/**
 * The addresses that a backend gets for its own service: `own`, then those of the other backends.
 *
 * A backend that does not serve yet gets the others in any state, because the members of a new cluster
 * become healthy only after they have found each other. A serving backend gets only serving ones if there are
 * any, so that its calls avoid the containers that an update is starting.
 */
export function addressesForBackend(own: readonly string[], sharing: readonly Winner[]): string[] {
  const backends = backendsOf(sharing);
  const self = backends.find(({ state, addresses }) => state !== 'gone' && addresses.includes(own[0] ?? ''));
  const others = backends.filter((each) => each !== self && !['gone', 'draining'].includes(each.state));
  const serving = others.filter(isServing);
  const chosen = self !== undefined && isServing(self) && serving.length > 0 ? serving : others;
  return [...own, ...chosen.flatMap(({ addresses }) => addresses)];
}

/**
 * A name that resolves to this endpoint alone, or undefined if it has none. A short ID is preferred, because
 * it is the container's default host name.
 */
export function uniqueAliasOf(endpoint: Winner, isUnique: (alias: string) => boolean): string | undefined {
  const { aliases = [] } = endpoint;
  return [...aliases.filter((alias) => SHORT_ID.test(alias)), ...aliases].find(isUnique);
}
