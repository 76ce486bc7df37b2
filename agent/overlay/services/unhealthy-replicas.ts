/**
 * Finds the backends that stay unhealthy while others of their service serve. Load balancing hides such a
 * failure from the clients.
 *
 * A record does not tell since when its container is unhealthy, so each host measures that itself. The view
 * replaces an endpoint's object when its record changes, so a recovery begins the measurement again.
 */
import { isServing } from '../../../proto/services/backends.ts';
import { identify } from '../../../proto/services/containers.ts';
import type { Service } from '../../../proto/services/services.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { quoted } from '../../platform/base/shell.ts';
import { sortBy } from '../../platform/base/sort-by.ts';
import { isComposeNameOf } from './listing.ts';

/** A shorter failure may pass by itself, as during a restart of the container's database. */
export const LASTING_MS = 30_000;

interface ReplicaNetwork {
  readonly name: string;
  readonly endpoints: Iterable<Winner>;
  readonly services: ReadonlyMap<string, Service>;
}

export class UnhealthyReplicas {
  readonly #networks: () => readonly ReplicaNetwork[];
  readonly #sinceMs = new WeakMap<Winner, number>();

  constructor(networks: () => readonly ReplicaNetwork[]) {
    this.#networks = networks;
  }

  /** Call it after each change of the endpoints. */
  update(now: number): void {
    for (const { endpoints } of this.#networks())
      for (const endpoint of endpoints)
        if (endpoint.role?.health === 'unhealthy' && !endpoint.held) this.#sinceMs.getOrInsert(endpoint, now);
  }

  /** A container has one finding, however many names and networks it has. */
  findings(now: number): Finding[] {
    const byContainer = new Map<string, Finding>();
    for (const { name: network, endpoints, services } of sortBy(this.#networks(), ({ name }) => name))
      for (const endpoint of endpoints) {
        const isLasting = now - (this.#sinceMs.get(endpoint) ?? now) >= LASTING_MS;
        const service = isLasting ? servingServiceOf(endpoint, services) : undefined;
        if (service !== undefined)
          byContainer.getOrInsert(
            `${endpoint.owner} ${endpoint.name}`,
            findingOf(endpoint, service, network),
          );
      }
    return limited(sortBy([...byContainer.values()], ({ what }) => what));
  }
}

/** One of the endpoint's services in which another backend serves. A container's name is the last choice. */
function servingServiceOf(endpoint: Winner, services: ReadonlyMap<string, Service>): string | undefined {
  const own = endpoint.name.toLowerCase();
  const isBackend = ({ host, container }: Service['backends'][number]): boolean =>
    host === endpoint.owner && container === endpoint.name;
  const names = [...(endpoint.aliases ?? []), own].filter((name) => {
    const { backends = [] } = services.get(name) ?? {};
    return backends.some(isBackend) && backends.some(isServing);
  });
  return (
    names.find((name) => name !== own && !names.some((other) => isComposeNameOf(other, name))) ?? names[0]
  );
}

/** The records of other hosts do not name the runtime of a container, so the fix names both. */
function findingOf(endpoint: Winner, service: string, network: string): Finding {
  const { owner: host } = endpoint;
  const { name } = identify(endpoint);
  const args = `--format '{{json .State.Health}}' ${quoted(name)}`;
  return {
    check: 'services',
    severity: 'warn',
    what: `"${name}" on ${host} stays unhealthy, so only the other backends of service "${service}" on network "${network}" get connections`,
    cure: `On ${host}, "docker inspect ${args}" or "podman inspect ${args}" shows why its health check fails. Repair or replace the container.`,
  };
}
