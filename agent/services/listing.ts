/** The names on a network, each with the endpoints that it stands for. A pure function of the endpoint records. */
import type { PublishedPorts } from '../../proto/state/values/endpoint.ts';
import { backendOf } from '../../proto/services/backends.ts';
import { SHORT_ID } from '../../proto/services/services.ts';
import type { Service as KnownService } from '../../proto/services/services.ts';
import type { Winner } from '../../proto/view/network-table.ts';
import { PROTOCOL_NAMES } from '../base/ip-protocols.ts';
import { sortBy } from '../base/sort-by.ts';
import type { Service, ServiceBackend, ServicePorts } from './schemas.ts';

/** Ports of a network that all hosts open. */
export interface SharedPorts {
  /** While containers run, for those of a name. */
  opened(name: string): readonly ServicePorts[];
  /** Whether they open this one, and which network has it if it is not this. */
  sharing(port: ServicePorts): Pick<ServicePorts, 'everywhere' | 'conflict'>;
}

/** `known`: which of the names are services. */
export function listServices(
  network: string,
  endpoints: Iterable<Winner>,
  known: ReadonlyMap<string, KnownService>,
  shared: SharedPorts | undefined,
): Service[] {
  const members = new Map<string, ServiceBackend[]>();
  for (const endpoint of endpoints) {
    const names = new Set([endpoint.name.toLowerCase(), ...(endpoint.aliases ?? [])]);
    const backend = shown(endpoint, shared);
    for (const name of names) {
      if (name === '' || SHORT_ID.test(name)) continue;
      members.set(name, [...(members.get(name) ?? []), backend]);
    }
  }
  return sortBy(
    Array.from(members, ([name, of]) => {
      const { mode, addresses } = known.get(name) ?? {};
      const ports = shared?.opened(name) ?? [];
      return {
        network,
        name,
        ...(mode && { mode }),
        ...(addresses && { addresses: [...addresses] }),
        ...(ports.length > 0 && { ports: [...ports] }),
        members: sortBy(of, ({ container }) => container),
      };
    }),
    ({ name }) => name,
  );
}

function shown(endpoint: Winner, shared: SharedPorts | undefined): ServiceBackend {
  const { container, host, state, addresses } = backendOf(endpoint);
  const ports = (endpoint.ports ?? []).map(portsOf).map((port) => ({ ...port, ...shared?.sharing(port) }));
  return { container, host, alive: state !== 'gone', state, addresses: [...addresses], ports };
}

function portsOf({ protocol, hostPort, port, count, hostIp }: PublishedPorts): ServicePorts {
  // Later versions may publish others.
  const text = (PROTOCOL_NAMES as Readonly<Record<number, string>>)[protocol] ?? `${protocol}`;
  return { protocol: text, hostPort, port, count, ...(hostIp !== undefined && { hostAddress: hostIp }) };
}
