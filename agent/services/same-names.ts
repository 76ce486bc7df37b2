/**
 * Finds containers of different hosts that have the same container name on one network.
 *
 * Docker keeps container names unique on a host, so a second container with the name is either a replica or belongs to
 * an unrelated Compose project with the same directory name. In the second case, aliases such as `db` lead to both
 * projects. Only the operator can tell which, so the finding is a warning until the containers have a service label.
 */
import { getOrInsert } from '../../proto/maps.ts';
import type { Winner } from '../../proto/view/network-table.ts';
import type { Finding } from '../base/finding.ts';
import { listed } from '../base/limits.ts';

type Endpoint = Pick<Winner, 'name' | 'owner' | 'held' | 'role'>;

/** One finding for each set of hosts, because a Compose project has several containers. */
export function sameNameFindings(network: string, endpoints: Iterable<Endpoint>): Finding[] {
  const byName = new Map<string, Endpoint[]>();
  for (const endpoint of endpoints) {
    // A container that is stopping, or whose host is down, is usually being replaced by its namesake.
    if (endpoint.name === '' || endpoint.held || endpoint.role?.health === 'draining') continue;
    getOrInsert(byName, endpoint.name.toLowerCase(), () => []).push(endpoint);
  }
  const byHosts = new Map<string, string[]>();
  for (const [name, sharing] of byName) {
    const hosts = [...new Set(sharing.map(({ owner }) => owner))];
    if (hosts.length < 2 || sharing.every(({ role }) => role?.isLabelled || role?.isRoundRobin)) continue;
    getOrInsert(byHosts, listed(hosts.sort()), () => []).push(`"${name}"`);
  }
  return Array.from(byHosts, ([hosts, names]) => ({
    check: 'duplicate-name',
    severity: 'warn',
    what: `the hosts ${hosts} run containers with the same name on network "${network}", so requests for their names and aliases are spread over all of them: ${listed(names.sort())}`,
    cure: 'If they are unrelated, rename them or their Compose project ("docker compose -p NAME"). If they are replicas, give each the label overlayd.service=NAME or overlayd.endpoint=dnsrr.',
  }));
}
