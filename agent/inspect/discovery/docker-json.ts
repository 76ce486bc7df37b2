/**
 * Writes containers, networks and events as version 1.44 of Docker's API shows them. Every field that a view
 * gives away is named here, and docker-blanks.ts has the others.
 */
import { lengthOf } from '../../../proto/prefix.ts';
import type { Backend } from '../../../proto/services/backends.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { ContainerFacts } from '../../overlay/endpoints/description.ts';
import type { NetworkDefinition } from '../../overlay/networks/interface.ts';
import * as blank from './docker-blanks.ts';

export const ENGINE = {
  // The first version of Docker with this API.
  Version: '25.0.0',
  ApiVersion: '1.44',
  MinAPIVersion: '1.24',
  Os: 'linux',
};

export const DRIVER = 'overlayd';
export const SCOPE = 'local';

const { Version, ...ENGINE_DETAILS } = ENGINE;

/** `GET /version`. */
export const VERSION = {
  Platform: { Name: 'overlayd' },
  ...ENGINE,
  ...blank.BUILD,
  Experimental: false,
  Components: [
    { Name: 'Engine', Version, Details: { ...ENGINE_DETAILS, ...blank.BUILD, Experimental: 'false' } },
  ],
};

export interface ListedContainer {
  readonly facts: ContainerFacts;
  readonly backend: Backend;
  /** As `labelsOf` returns them. */
  readonly labels: Readonly<Record<string, string>>;
  /** Whether a proxy should send requests to the container. */
  readonly isHealthy: boolean;
  /** The wall-clock time at which it got its address. */
  readonly sinceMs: number;
}

export function labelsOf(facts: ContainerFacts, backend: Backend): Record<string, string> {
  return { ...facts.labels, 'overlayd.host': backend.host, 'overlayd.state': backend.state };
}

export function healthOf({ isHealthy, backend }: ListedContainer): 'healthy' | 'starting' | 'unhealthy' {
  if (isHealthy) return 'healthy';
  return backend.state === 'starting' ? 'starting' : 'unhealthy';
}

export function statusOf({ backend }: ListedContainer): 'running' | 'paused' {
  return backend.state === 'paused' ? 'paused' : 'running';
}

/** `GET /info`. */
export function infoOf(containers: readonly ListedContainer[], nowMs: number): object {
  const paused = containers.filter((each) => statusOf(each) === 'paused').length;
  return {
    ID: 'overlayd',
    Name: 'overlayd',
    ServerVersion: Version,
    OSType: ENGINE.Os,
    SystemTime: new Date(nowMs).toISOString(),
    Containers: containers.length,
    ContainersRunning: containers.length - paused,
    ContainersPaused: paused,
    Swarm: { LocalNodeState: 'inactive', ...blank.SWARM },
    ...blank.INFO,
  };
}

/** A row of `GET /containers/json`. */
export function summaryOf(container: ListedContainer, network: NetworkDefinition): object {
  const { facts, backend, sinceMs } = container;
  const remark = backend.state === 'starting' ? 'health: starting' : healthOf(container);
  return {
    Id: facts.id,
    Names: [`/${backend.container}`],
    Image: facts.image,
    Created: Math.floor(sinceMs / 1_000),
    Ports: facts.ports.map((port) => ({ PrivatePort: Number.parseInt(port), Type: port.split('/')[1] })),
    Labels: container.labels,
    State: statusOf(container),
    Status: `Up (${statusOf(container) === 'paused' ? 'Paused' : remark})`,
    HostConfig: { NetworkMode: network.name },
    NetworkSettings: { Networks: networksOf(backend, network) },
    ...blank.SUMMARY,
  };
}

/** `GET /containers/ID/json`. */
export function detailsOf(container: ListedContainer, network: NetworkDefinition): object {
  const { facts, backend } = container;
  const ports = (value: object | null): object =>
    Object.fromEntries(facts.ports.map((port) => [port, value]));
  // Another host has chosen the time, and `toISOString` throws for one that is out of range.
  const since = new Date(Math.min(container.sinceMs, Date.UTC(9_999, 0))).toISOString();

  return {
    Id: facts.id,
    Name: `/${backend.container}`,
    Created: since,
    Platform: ENGINE.Os,
    State: {
      Status: statusOf(container),
      Running: true,
      Paused: statusOf(container) === 'paused',
      StartedAt: since,
      Health: { Status: healthOf(container), ...blank.HEALTH },
      ...blank.STATE,
    },
    Config: { Image: facts.image, Labels: container.labels, ExposedPorts: ports({}), ...blank.CONFIG },
    HostConfig: { NetworkMode: network.name, ...blank.HOST_CONFIG },
    NetworkSettings: {
      Ports: ports(null),
      Networks: networksOf(backend, network),
      ...blank.NETWORK_SETTINGS,
    },
    ...blank.DETAILS,
  };
}

/** The container's address in this family and the length of its prefix, or empty values. */
function addressOf({ addresses }: Backend, network: NetworkDefinition, family: 4 | 6): [string, number] {
  const subnet = family === 4 ? network.subnet : network.subnet6;
  return [addresses.find((ip) => ipFamily(ip) === family) ?? '', subnet === undefined ? 0 : lengthOf(subnet)];
}

function networksOf(backend: Backend, network: NetworkDefinition): object {
  const [IPAddress, IPPrefixLen] = addressOf(backend, network, 4);
  const [GlobalIPv6Address, GlobalIPv6PrefixLen] = addressOf(backend, network, 6);
  const addresses = { IPAddress, IPPrefixLen, GlobalIPv6Address, GlobalIPv6PrefixLen };
  return { [network.name]: { NetworkID: network.id, ...addresses, ...blank.ENDPOINT } };
}

/** `GET /networks/ID`. A row of `GET /networks` has no containers, as in Docker. */
export function networkOf(network: NetworkDefinition, containers: readonly ListedContainer[]): object {
  const { id, name, subnet, subnet6, gateway, gateway6, internal } = network;
  const pools = [
    { Subnet: subnet, Gateway: gateway ?? '' },
    { Subnet: subnet6, Gateway: gateway6 ?? '' },
  ];

  return {
    Id: id,
    Name: name,
    Driver: DRIVER,
    Scope: SCOPE,
    Internal: internal,
    EnableIPv6: subnet6 !== undefined,
    IPAM: { Driver: DRIVER, Options: {}, Config: pools.filter(({ Subnet }) => Subnet !== undefined) },
    Containers: Object.fromEntries(containers.map((each) => [each.facts.id, attachmentOf(each, network)])),
    ...blank.NETWORK,
  };
}

function attachmentOf({ backend }: ListedContainer, network: NetworkDefinition): object {
  const [IPv4Address, IPv6Address] = ([4, 6] as const).map((family) => {
    const [address, length] = addressOf(backend, network, family);
    return address === '' ? '' : `${address}/${length}`;
  });
  return { Name: backend.container, EndpointID: '', MacAddress: '', IPv4Address, IPv6Address };
}

/** The attributes of a container's events. */
export function attributesOf({ labels, facts, backend }: ListedContainer): Record<string, string> {
  return { ...labels, image: facts.image, name: backend.container };
}

/** A line of `GET /events`. */
export function eventOf(action: string, container: ListedContainer, atMs: number): string {
  const { id, image } = container.facts;
  const event = {
    Type: 'container',
    Action: action,
    Actor: { ID: id, Attributes: attributesOf(container) },
    status: action,
    id,
    from: image,
    scope: SCOPE,
    time: Math.floor(atMs / 1_000),
    timeNano: Math.floor(atMs) * 1e6,
  };
  return `${JSON.stringify(event)}\n`;
}
