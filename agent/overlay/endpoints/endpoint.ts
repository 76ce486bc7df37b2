/**
 * The model of an endpoint: one interface of a container or machine on this host, on one overlay network. A
 * container on several networks has one endpoint on each, and these endpoints have the same `netns`.
 *
 * Endpoints are immutable. A change replaces the whole object, and unchanged fields keep their identity.
 */
import { ipToBytes } from '../../../proto/address.ts';
import type { EndpointPolicy } from '../../../proto/policy/declared.ts';
import { NO_ROLE } from '../../../proto/state/values/endpoint.ts';
import type { ServiceRole } from '../../../proto/state/values/endpoint.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { containerEndName } from '../../platform/io/tap/endpoint-veth.ts';
import type { Description } from './description.ts';

export interface Endpoint {
  readonly id: string;
  /** The adapter that created the endpoint, such as `docker` or `manual`. */
  readonly runtime: string;
  /** ID of the overlay network. */
  readonly network: string;
  /** The runtime's own ID for the network. */
  readonly runtimeNetwork?: string | undefined;
  /**
   * The network's name in DNS queries such as `web.NAME`, if the runtime has its own name for it. Not stored.
   */
  readonly networkName?: string | undefined;
  /**
   * The endpoint has its own TAP, or it shares the network's TAP, as a macvlan child or a bridged machine
   * does.
   */
  readonly link: { readonly tap: string } | 'shared';
  /**
   * The container has an end of a veth pair, and the endpoint's TAP stays on this host. The store decides it
   * at creation.
   */
  readonly hasVeth?: boolean | undefined;
  /** The interface's name inside the container starts with this instead of `eth`. */
  readonly interfacePrefix?: string | undefined;
  /** The name that the container has asked Docker to give the interface. */
  readonly wantedName?: string | undefined;
  /**
   * The name that Docker has given the interface in the container. It is read shortly after the container has
   * started.
   */
  readonly interfaceName?: string | undefined;
  readonly mac: string;
  /** Addresses without prefix length. */
  readonly ips: readonly string[];
  /**
   * The addresses among `ips` that are allocated for as long as the endpoint exists. The store releases them.
   */
  readonly claimed?: readonly string[] | undefined;
  /** Addresses that the container added itself (port-guard.ts). */
  readonly floating?: readonly string[] | undefined;
  /**
   * Path of the container's network namespace, while the endpoint is attached. After a reboot the path may
   * not exist.
   */
  readonly netns?: string | undefined;
  /**
   * Tells the namespace apart from a later one at the same path. Absent for Docker, which never uses a path
   * twice.
   */
  readonly netnsIdentity?: string | undefined;
  /**
   * The container's interface was deleted, and its replacement is not complete. Whatever exists of it must
   * not be used.
   */
  readonly isRecreating?: boolean | undefined;
  /** Damage to the journal has cost the adapter its own record of the endpoint, which it must rebuild. */
  readonly hasLostRecord?: boolean | undefined;
  /**
   * The container has left, and its runtime is moving the interface back to the host. A new TAP with the same
   * name would prevent that move, and the old interface would stay in the container.
   */
  readonly isDetached?: boolean | undefined;
  /**
   * overlayd answers the DNS queries that the container sends to `intercept`, and forwards queries for other
   * names to `upstream`. Absent if queries are not intercepted. The adapter sets it again after a restart.
   */
  readonly dns?: { readonly intercept: string; readonly upstream?: string } | undefined;
  /**
   * overlayd answers the DNS queries that the container sends to the gateway address, where this host is the
   * gateway.
   */
  readonly hasGatewayDns?: boolean | undefined;
  /** Until 0.10.0: 0.8.0 has started the container, with a route to the former virtual IPs of this VNI. */
  readonly servicesVni?: number | undefined;
  /**
   * The ports that the user asked for (`-p`), as text for messages. Another endpoint of the container may
   * publish them.
   */
  readonly wantedPorts?: string | undefined;
  /**
   * Set by the adapter. Each new object asks for `published` to be changed. Not stored, so it is absent after
   * a restart.
   */
  readonly portRequest?: PortRequest | undefined;
  /** The ports of this host that are forwarded to the endpoint. Set by agent/overlay/ports. */
  readonly published?: readonly PublishedPort[] | undefined;
  /**
   * `published` applies to this address family only, because another network provides the container's other
   * gateway.
   */
  readonly publishedFamily?: 4 | 6 | undefined;
  /**
   * The runtime has published the ports through another endpoint of the container, and `published` has only
   * the mesh ports among them.
   */
  readonly isMeshOnly?: boolean | undefined;
  /** Absent until the runtime has reported what runs behind the endpoint. */
  readonly workload?: Workload | undefined;
  /** A command has drained the endpoint, so it is announced as `draining` whatever its health. */
  readonly isDrained?: boolean | undefined;
  /** Absent until the runtime has reported the container's labels. */
  readonly description?: Description | undefined;
  /** The container's policy names and rules. `policyOf` gives the default. */
  readonly policy?: EndpointPolicy | undefined;
  /** Wall-clock time of creation. */
  readonly sinceMs: number;
  /** An earlier run of the daemon created the endpoint. */
  readonly isRestored?: boolean | undefined;
}

/** The virtual IPs that a client can use. Until 0.10.0: `also-former` if 0.8.0 has started the client. */
export type VirtualIpAccess = 'none' | 'subnet' | 'also-former';

/** The container or machine behind an endpoint. */
export interface Workload {
  readonly name: string;
  /** Further names on the endpoint's network. Workloads with a common alias form a service. */
  readonly aliases?: readonly string[];
  readonly role?: Omit<ServiceRole, 'sinceMs'>;
  /** The Compose project, once the runtime has reported the container's labels. */
  readonly project?: string;
  /** Absent for a machine, and until the runtime has reported the details of a started container. */
  readonly container?: Container;
}

/** The details of a running container. They are equal on all its endpoints. */
export interface Container {
  readonly id: string;
  /** The main process, in the runtime's PID namespace. */
  readonly pid?: number;
  /** The container is also attached to networks that overlayd does not provide. */
  readonly hasOtherNetworks: boolean;
  /** Where those networks lead, once the runtime has confirmed that they are not overlayd's. */
  readonly bypass?: 'internal' | 'egress';
  /**
   * Changes when the runtime restarts, because the runtime's DNS resolver in the container then has another
   * port.
   */
  readonly resolverGeneration: number;
  /**
   * The container's networks of all drivers, in the order in which names are looked up. The default is by
   * name.
   */
  readonly searchOrder?: readonly SearchedNetwork[];
  /** The DNS servers that replace the host's, without those on the container's loopback interface. */
  readonly dnsServers?: readonly string[];
  /** The container also has a DNS server on its loopback interface. */
  readonly hasLoopbackDns?: boolean;
  /** Some of the networks, or the names on them, are still being read from the runtime. */
  readonly isIncomplete?: boolean;
}

/** A network on which the names in a container's DNS queries are looked up. */
export type SearchedNetwork = {
  /** The runtime's name for the network. */
  readonly name: string;
  /** Maps the aliases that only this container uses (`--link`) to their targets. */
  readonly links?: ReadonlyMap<string, string>;
} & (
  | {
      /** Name of the overlay network. */
      readonly overlay: string;
      /** ID of the container's endpoint on it. */
      readonly endpoint: string;
    }
  | {
      /** On a network of another driver: the names, in lower case, that the runtime's resolver answers. */
      readonly names: ReadonlySet<string>;
    }
);

/** A port of this host that is forwarded to an endpoint. */
export interface PublishedPort {
  readonly protocol: 'tcp' | 'udp' | 'sctp';
  /** Absent if the port is open on all addresses of the host. */
  readonly hostIp?: string | undefined;
  readonly hostPort: number;
  /** The port in the container. */
  readonly port: number;
  /** The runtime binds the host port itself to reserve it, as Podman does. */
  readonly isHeld?: boolean | undefined;
}

/**
 * A port to publish: any free port from `hostPort` to `hostPortEnd`, or any free port at all if they are 0.
 */
export interface PortMapping extends PublishedPort {
  readonly hostPortEnd: number;
}

export interface PortRequest {
  /** An empty list closes the endpoint's ports. */
  readonly ports: readonly PortMapping[];
  /**
   * `offer`: another endpoint is the container's gateway, and this one takes only the mesh ports.
   * `postponed`: the ports stay closed until an offer.
   */
  readonly kind?: 'offer' | 'postponed';
  /** Different networks provide the container's IPv4 and IPv6 gateways. */
  readonly isSplit?: boolean;
  /**
   * The endpoint publishes the ports for IPv4 and IPv6, whichever networks provide the container's gateways.
   */
  readonly isForBothFamilies?: boolean;
}

/** `before` is undefined for a new endpoint, and `after` for a removed one. */
export interface EndpointChange {
  readonly before: Endpoint | undefined;
  readonly after: Endpoint | undefined;
}

/** A field that is set to undefined is cleared. */
export type EndpointUpdate = Partial<
  Pick<
    Endpoint,
    | 'workload'
    | 'description'
    | 'network'
    | 'networkName'
    | 'dns'
    | 'wantedPorts'
    | 'portRequest'
    | 'published'
    | 'publishedFamily'
    | 'isMeshOnly'
    | 'floating'
    | 'policy'
    | 'hasLostRecord'
    | 'isDrained'
  >
>;

/** The part of the store (endpoints.ts) that names, services, ports and routing use. */
export interface EndpointSource {
  get(id: string): Endpoint | undefined;
  list(): Endpoint[];
  /**
   * Applies and stores the update before it returns, and resolves when all listeners have finished. A
   * listener may call it. It does nothing for an unknown ID. Rejects with OverlaydError, and the update is
   * then undone.
   */
  update(id: string, update: EndpointUpdate): Promise<void>;
  /**
   * Calls the listener after each change, when `get` and `list` already show it. The operation that made the
   * change waits for the listener. A listener refuses a change by throwing: the store then undoes the change
   * and reports that as another change. A removal cannot be refused.
   */
  watch(listener: (change: EndpointChange) => void | Promise<void>): Unwatch;
}

/** The name of the endpoint's own TAP; undefined if it shares the network's TAP. */
export function tapOf({ link }: Pick<Endpoint, 'link'>): string | undefined {
  return link === 'shared' ? undefined : link.tap;
}

/**
 * The name of the interface that the runtime must move into the container; undefined if the endpoint shares
 * the network's TAP.
 */
export function containerInterfaceOf(endpoint: Pick<Endpoint, 'link' | 'hasVeth'>): string | undefined {
  const tap = tapOf(endpoint);
  return tap !== undefined && endpoint.hasVeth === true ? containerEndName(tap) : tap;
}

/** The role that other hosts learn. */
export function announcedRole({ workload, isDrained }: Endpoint): Workload['role'] {
  if (workload === undefined || isDrained !== true) return workload?.role;
  return { ...NO_ROLE, ...workload.role, health: 'draining' };
}

/** The endpoint's name in messages. */
export function nameOf(endpoint: Endpoint): string {
  return endpoint.workload?.name ?? endpoint.policy?.names.container ?? tapOf(endpoint) ?? endpoint.mac;
}

/**
 * Docker reports labels after it has created the endpoint. All other runtimes declare their rules at
 * creation, if they have any.
 */
export function policyOf({ policy, runtime, workload }: Endpoint): EndpointPolicy {
  if (policy !== undefined) return policy;
  if (runtime === 'docker')
    return { names: {}, pending: "Docker has not reported the container's labels", isExpected: true };
  return { names: { container: workload?.name } };
}

/**
 * Derives a MAC as Docker does, from 02:42 and the IPv4 address, which is unique in the network. Without IPv4
 * it is random.
 */
export function macFor(ips: readonly string[], random: number): string {
  const ipv4 = ips.find((ip) => ipFamily(ip) === 4);
  const bytes =
    ipv4 === undefined
      ? [random >>> 24, (random >>> 16) & 0xff, (random >>> 8) & 0xff, random & 0xff]
      : [...ipToBytes(ipv4)!];
  const prefix = ipv4 === undefined ? [0x02, 0x66] : [0x02, 0x42];
  return [...prefix, ...bytes].map((byte) => byte.toString(16).padStart(2, '0')).join(':');
}
