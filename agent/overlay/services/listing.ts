/**
 * Builds the output of `overlayd services` from the endpoint records: each name on a network, with its
 * backends. A name with a published port is listed even without backends.
 */
import type { PublishedPorts } from '../../../proto/state/values/endpoint.ts';
import { backendOf } from '../../../proto/services/backends.ts';
import { SAME_HOST } from '../../../proto/services/preference.ts';
import { SHORT_ID } from '../../../proto/services/services.ts';
import type { Service as KnownService } from '../../../proto/services/services.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { PROTOCOL_NAMES } from '../../platform/base/ip-protocols.ts';
import { sortBy } from '../../platform/base/sort-by.ts';
import type { Service, ServiceBackend, ServicePorts } from './schemas.ts';

/** The mesh ports of a network, which all hosts open. */
export interface SharedPorts {
  /** The ports that `overlayd services publish` has opened for a name. */
  opened(name: string): readonly ServicePorts[];
  /**
   * Whether a published port is a mesh port, and which other network owns it in case of a conflict. `host` is
   * that of the port's container.
   */
  sharing(port: ServicePorts, host?: string): Pick<ServicePorts, 'everywhere' | 'conflict'>;
}

/** `known` tells which of the names are services. */
export function listServices(
  network: string,
  endpoints: Iterable<Winner>,
  known: ReadonlyMap<string, KnownService>,
  shared: SharedPorts | undefined,
): Service[] {
  const backends = new Map<string, ServiceBackend[]>();
  for (const endpoint of endpoints) {
    const names = new Set([endpoint.name.toLowerCase(), ...(endpoint.aliases ?? [])]);
    const backend = shown(endpoint, shared);
    for (const name of names) {
      if (name === '' || (SHORT_ID.test(name) && !shared?.opened(name).length)) continue;
      backends.set(name, [...(backends.get(name) ?? []), backend]);
    }
  }
  return sortBy(
    Array.from(backends, ([name, of]) => {
      const { mode, addresses } = known.get(name) ?? {};
      const ports = shared?.opened(name) ?? [];
      return {
        network,
        name,
        ...(mode && { mode }),
        ...(of.some(({ prefer }) => prefer === SAME_HOST) && { prefer: SAME_HOST }),
        ...(addresses && { addresses: [...addresses] }),
        ...(ports.length > 0 && { ports: [...ports] }),
        members: sortBy(
          of,
          ({ container }) => container,
          ({ host }) => host,
        ),
      };
    }),
    ({ name }) => name,
  );
}

/** Adds the `published` rows whose name has no containers, and sorts all rows by name. */
export function withPublished(rows: readonly Service[], published: readonly Service[]): Service[] {
  const keyOf = ({ network, name }: Service): string => `${network} ${name}`;
  const listed = new Set(rows.map(keyOf));
  return sortBy([...rows, ...published.filter((row) => !listed.has(keyOf(row)))], ({ name }) => name);
}

/** False for a name that is listed only because it has a published port. */
export function hasBackends({ members }: Service): boolean {
  return members.length > 0;
}

/**
 * Leaves out the rows that only repeat the backends of another row under a name that nobody has chosen for a
 * service: Compose's name of a replica, and a container name that is a service because several hosts have it.
 */
export function withoutReplicaNames(rows: readonly Service[]): Service[] {
  const keyOf = (network: string, { host, addresses }: ServiceBackend): string =>
    [network, host, ...addresses].join(' ');
  const rowsByBackend = new Map<string, Service[]>();
  for (const row of rows)
    for (const backend of row.members) rowsByBackend.getOrInsert(keyOf(row.network, backend), []).push(row);

  return rows.filter((row) => {
    const { network, name, ports, members } = row;
    if (ports !== undefined || members.some(({ service }) => service === name)) return true;

    const isShared = isSharedContainerName(row);
    const replaces = (other: Service): boolean =>
      isComposeNameOf(other.name, name) ||
      (isShared && other.mode !== undefined && !isSharedContainerName(other));
    return (
      !hasBackends(row) || !members.every((each) => rowsByBackend.get(keyOf(network, each))!.some(replaces))
    );
  });
}

/** Whether a name is PROJECT-SERVICE-NUMBER. Compose 1 and podman-compose join the parts with underscores. */
export function isComposeNameOf(service: string, name: string): boolean {
  const [, stem = ''] = /^(.+)[-_]\d+$/.exec(name) ?? [];
  return stem.endsWith(`-${service}`) || stem.endsWith(`_${service}`);
}

function isSharedContainerName({ name, mode, members }: Service): boolean {
  return mode !== undefined && members.every(({ container }) => container.toLowerCase() === name);
}

function shown(endpoint: Winner, shared: SharedPorts | undefined): ServiceBackend {
  const { container, host, state, addresses, prefersSameHost } = backendOf(endpoint);
  const service = endpoint.role?.isLabelled === true ? endpoint.aliases?.[0] : undefined;
  const ports = (endpoint.ports ?? [])
    .map(portsOf)
    .map((port) => ({ ...port, ...shared?.sharing(port, host) }));
  return {
    container,
    host,
    alive: state !== 'gone',
    state,
    addresses: [...addresses],
    ...(service !== undefined && { service }),
    ...(prefersSameHost && { prefer: SAME_HOST }),
    ports,
  };
}

function portsOf({ protocol, hostPort, port, count, hostIp }: PublishedPorts): ServicePorts {
  // Hosts with a later version may publish other protocols.
  const text = (PROTOCOL_NAMES as Readonly<Record<number, string>>)[protocol] ?? `${protocol}`;
  return { protocol: text, hostPort, port, count, ...(hostIp !== undefined && { hostAddress: hostIp }) };
}
