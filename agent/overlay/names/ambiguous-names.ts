/** Reports the names that may lead a container of this host to another container than its operator means. */
import { findName, isLeftToProject } from '../../../proto/names/lookup.ts';
import type { FoundName, NamedNetwork } from '../../../proto/names/lookup.ts';
import { namesOf } from '../../../proto/view/network-table.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import type { NameSources } from './search-order.ts';

/** A container of this host, with its networks in search order. */
interface Client {
  readonly name: string;
  readonly project?: string | undefined;
  readonly networks: readonly NamedNetwork[];
}

type Place = Pick<FoundName, 'network' | 'name'>;
type Sources = Pick<NameSources, 'self' | 'services'>;

export function ambiguousNames(clients: readonly Client[], sources: Sources): Finding[] {
  const groups = new Map<string, Client[]>();
  for (const client of clients.filter(({ networks }) => networks.length > 1)) {
    const key = JSON.stringify([
      client.project,
      client.networks.map(({ name, links = [] }) => [name, ...links]),
    ]);
    groups.getOrInsertComputed(key, () => []).push(client);
  }
  return limited([...groups.values()].flatMap((group) => findingsOf(group, sources)));
}

/** The clients have the same project, networks and links. A link says what the operator means. */
function findingsOf(clients: readonly Client[], sources: Sources): Finding[] {
  const { networks } = clients[0]!;
  const endpoints = networks.flatMap(({ overlay }) => (overlay ? sources.services.endpoints(overlay) : []));
  const names = [...new Set(endpoints.flatMap(namesOf))].sort();
  const whom = listed(clients.map(({ name }) => name).sort());
  return names.flatMap((name): Finding[] => {
    if (networks.some(({ links }) => links?.has(name))) return [];
    const found = findName(name, networks);
    const hidden = networks
      .flatMap((network) => (network.addresses(name) ? { network, name } : []))
      .filter((each) => !isLeftToProject(each, networks))
      .filter((each) => found === undefined || !isSame(found, each, sources));
    if (hidden[0] === undefined) return [];
    const result = found ? `resolves to ${describe(found, sources)}` : 'does not resolve';
    const others = listed(hidden.map((each) => describe(each, sources)));
    const what = `for ${whom}, the name "${name}" ${result}, although it is the name of ${others}`;
    const cure =
      found?.name === name
        ? `Use "${name}.${found.network.name}" or "${name}.${hidden[0].network.name}" instead, or rename a container.`
        : 'Choose a name or alias that does not have the name of another network after a dot.';
    return [{ check: 'ambiguous-name', severity: 'warn', what, cure }];
  });
}

/** Whether one container has both names. A network of another driver tells only which names it has. */
function isSame(one: Place, other: Place, sources: Sources): boolean {
  if (one.network === other.network) return true;
  if (one.network.overlay === undefined)
    return other.network.overlay === undefined || isSame(other, one, sources);
  const others = endpointsOf(other, sources);
  return endpointsOf(one, sources).some(({ owner, name }) =>
    other.network.overlay === undefined
      ? owner === sources.self && other.network.addresses(name.toLowerCase()) !== undefined
      : others.some((each) => each.owner === owner && each.name === name),
  );
}

function endpointsOf({ network: { overlay }, name }: Place, { services }: Sources): readonly Winner[] {
  return overlay === undefined ? [] : services.endpoints(overlay, name);
}

function describe(place: Place, sources: Sources): string {
  const containers = endpointsOf(place, sources).map(({ name, owner }) => `${name} on ${owner}`);
  return `${listed(containers.sort()) || 'a container'} in network "${place.network.name}"`;
}
