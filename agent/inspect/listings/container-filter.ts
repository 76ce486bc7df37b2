/** Selects the forwarding entries of the containers with given names, addresses, host or projects. */
import type { FdbEntry } from '../../overlay/networks/schemas.ts';
import type { Filter } from './schemas.ts';

export function matchingContainers(entries: readonly FdbEntry[], filter: Filter): FdbEntry[] {
  const { names, host } = filter;
  const projects = filter.projects && new Set(filter.projects);
  const addresses = new Set(names.map((text) => text.toLowerCase()));
  return entries.filter(({ name, owner, ips, mac, project = '' }) => {
    if (name === undefined || (host !== undefined && host !== owner)) return false;
    if (projects?.has(project) === false) return false;
    return names.length === 0 || names.includes(name) || [...ips, mac].some((each) => addresses.has(each));
  });
}
