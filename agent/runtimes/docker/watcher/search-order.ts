/**
 * Sorts the networks of a container into the order in which Docker's resolver searches them (moby, libnetwork/sandbox.go:
 * Endpoint.Less and ByNetworkType). Docker's API does not show that order, only the facts from which it follows.
 */
import type { SearchedNetwork } from '../../../overlay/endpoints/endpoint.ts';
import type { Attached, Details } from './container-file.ts';

type Settings = Details['networks'][number];

/** `namesOn` returns the container names and aliases on a network of another driver. */
export function searchOrder(
  attached: ReadonlyMap<string, Attached>,
  { networks }: Details,
  namesOn: (network: string) => ReadonlySet<string>,
): SearchedNetwork[] {
  const all = Array.from(attached, ([id, network]) => {
    const settings = networks.find((each) => each.id === id);
    return { ...network, id, links: linksOf(settings), rank: rankOf(network, settings) };
  });
  all.sort((a, b) => {
    const differences = a.rank.map((value, index) => b.rank[index]! - value);
    return differences.find((difference) => difference !== 0) ?? (a.name < b.name ? -1 : 1);
  });
  return all.map(({ id, name, links, overlay, endpoint }) =>
    overlay === undefined ? { name, links, names: namesOn(id) } : { name, links, overlay, endpoint },
  );
}

/** The first difference decides, and the higher value comes first. */
function rankOf({ isSwarm = false, isInternal = false }: Attached, settings: Settings | undefined): number[] {
  return [Number(isSwarm), settings?.priority ?? 0, Number(!isInternal), settings?.gateways ?? 0];
}

/** A link is `TARGET`, `TARGET:ALIAS` or `/TARGET:/CONTAINER/ALIAS`. */
function linksOf(settings: Settings | undefined): ReadonlyMap<string, string> {
  return new Map(
    settings?.links?.map((link) => {
      const [target = '', alias = target] = link.split(':');
      return [alias.slice(alias.lastIndexOf('/') + 1), target.replace(/^\//, '')];
    }),
  );
}
