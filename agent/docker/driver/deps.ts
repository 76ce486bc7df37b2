/** Dependencies of the driver. */
import type { Rng } from '../../../proto/env.ts';
import type { Askers } from '../../../proto/ipam/holders.ts';
import type { AddressHolder } from '../../ipam/interface.ts';
import type { Log } from '../../base/log.ts';
import type { NamingNetwork } from '../../names/feature.ts';
import type { EndpointSpec, Networks } from '../../networks/interface.ts';
import type { DockerApi } from '../client/api.ts';
import type { DriverStore } from './driver-store.ts';
import type { PortMapping } from './messages.ts';

/** Address management of a network; each address has one owning host. Throws OverlaydError. */
export interface DriverAddresses {
  /** With prefix length. */
  request(
    networkId: string,
    options: {
      readonly address?: string;
      readonly family: 4 | 6;
      readonly purpose?: 'endpoint' | 'gateway' | 'reserved' | 'restored';
      readonly askers?: Askers;
      readonly isFixed?: boolean;
    },
  ): Promise<string>;
  release(networkId: string, address: string): Promise<void>;
  /** Addresses allocated by an earlier run, by network id; for callers that keep no records. */
  restore?(held: Iterable<{ readonly network: string; readonly ip: string }>): void;
  /** Sets which containers have addresses. */
  name?(networkId: string, holders: Iterable<AddressHolder>): void;
  /** Names of the containers that last had the free addresses. */
  formerHolders?(networkId: string, family: 4 | 6): ReadonlySet<string>;
  /** Sets all containers, including stopped ones, that request a fixed address. */
  keep?(networkId: string, family: 4 | 6, fixed: Iterable<AddressHolder>): void;
}

/** Opens ports of this host that lead to containers (`-p`). Each call may come twice, and for endpoints that are gone. */
export interface PortPublisher {
  /** Ports that the container wants; another network of it may be the one that publishes them. */
  want(endpoint: string, ports: readonly PortMapping[]): void;
  /**
   * Done when the ports are open. `isSplit`: Docker says that different networks provide the IPv4 and IPv6 gateways. Throws
   * OverlaydError.
   */
  publish(endpoint: string, ports: readonly PortMapping[], isSplit?: boolean): Promise<void>;
  /** `isLeaving`: the container is being disconnected from the endpoint's network. */
  revoke(endpoint: string, isLeaving?: boolean): Promise<void>;
}

export interface DriverDeps {
  readonly store: DriverStore;
  readonly networks: Pick<
    Networks,
    'list' | 'find' | 'isGone' | 'create' | 'remove' | 'addEndpoint' | 'removeEndpoint' | 'endpoints'
  >;
  readonly addresses: DriverAddresses;
  /** Undefined if Docker's API is not available. */
  readonly docker: Pick<DockerApi, 'network' | 'networks' | 'existing' | 'container'> | undefined;
  /** Docker has started, and sends its events. */
  readonly isDockerUp: () => boolean;
  /** Address families by which this host, as the gateway of the network, by id, leads out of it. */
  readonly exitsOf: (network: string) => Promise<readonly (4 | 6)[]>;
  /** A container is about to start in this network namespace. */
  readonly onJoin?: (sandbox: string, network: NamingNetwork) => Promise<void>;
  /** A container no longer uses these addresses. They are released when the promise resolves. */
  readonly onLeft?: (ips: readonly string[]) => Promise<void>;
  /** Has the privileged helper open a TAP in a container. Returns false if that cannot help. Throws OverlaydError. */
  readonly recoverTap?: (endpoint: EndpointSpec) => Promise<boolean>;
  /** The driver's name in Docker: the name of the socket file, or of the managed plugin. */
  readonly driverName: string;
  /** Global: Docker's swarm manager allocates networks and addresses for all its nodes. */
  readonly scope: 'local' | 'global';
  /** Why this host does not support encrypted networks; undefined if it does. */
  readonly sealingProblem: () => string | undefined;
  readonly rng: Rng;
  /** Wall clock. */
  readonly now: () => number;
  readonly log: Log;
}

/** `overlayd`, or a managed plugin such as `overlayd:latest`. */
export function isDriver(name: string, driverName: string): boolean {
  const plain = name.split('/').at(-1)?.split(':')[0];
  return plain === driverName;
}
