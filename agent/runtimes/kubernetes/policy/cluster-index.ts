/** Answers the compiler's questions about one state of the cluster. Each index is built at its first use. */
import { matcherOf } from './blocks.ts';
import type { Address } from './blocks.ts';
import { nameOf } from './network-policy.ts';
import type { NetworkPolicy, PodPeer } from './network-policy.ts';
import type { EndpointSlice, Namespace, Pod, Protocol, Service } from './objects.ts';
import { matches } from './selector.ts';

export interface ClusterState {
  readonly pods: readonly Pod[];
  readonly namespaces: readonly Namespace[];
  readonly policies: readonly NetworkPolicy[];
  readonly services: readonly Service[];
  readonly slices: readonly EndpointSlice[];
  /** The addresses of all Nodes, at which NodePorts are open. */
  readonly nodeIps: readonly string[];
  /** The subnets of the pod network. */
  readonly subnets: readonly string[];
}

/** One port of a Service. */
export interface Frontend {
  readonly service: Service;
  readonly protocol: Protocol;
  readonly port: number;
  readonly nodePort: number | undefined;
  /** Ready or not, because kube-proxy falls back to terminating backends. */
  readonly backends: Backend[];
}

export interface Backend {
  readonly frontend: Frontend;
  readonly address: Address;
  readonly protocol: Protocol;
  readonly port: number;
  /**
   * The pod that has the address. An EndpointSlice's `targetRef` is not trusted, because kube-proxy ignores
   * it.
   */
  readonly pod: Pod | undefined;
  /** The backend is not on the pod network, so packets to it never return to the packet core. */
  readonly isOutside: boolean;
}

interface Backends {
  readonly all: readonly Backend[];
  readonly ofPod: ReadonlyMap<Pod, readonly Backend[]>;
  /** The Services that have a backend outside the pod network. */
  readonly leaving: ReadonlySet<Service>;
}

export class ClusterIndex {
  readonly state: ClusterState;
  readonly #selected = new Map<string, readonly Pod[]>();
  #podsByNamespace: ReadonlyMap<string, readonly Pod[]> | undefined;
  #policiesByNamespace: ReadonlyMap<string, readonly NetworkPolicy[]> | undefined;
  #backends: Backends | undefined;

  constructor(state: ClusterState) {
    this.state = state;
  }

  /** The policies that select a pod, sorted by name. */
  policiesOf({ namespace, labels }: Pod): NetworkPolicy[] {
    this.#policiesByNamespace ??= Map.groupBy(this.state.policies, (policy) => policy.namespace);
    return (this.#policiesByNamespace.get(namespace) ?? [])
      .filter(({ selector }) => matches(selector, labels))
      .sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** The names of the namespaces that a peer selects. */
  namespacesOf({ namespaces }: PodPeer): string[] {
    if (typeof namespaces === 'string') return [namespaces];
    return this.state.namespaces.filter(({ labels }) => matches(namespaces, labels)).map(({ name }) => name);
  }

  podsOf(peer: PodPeer): readonly Pod[] {
    const byNamespace = (this.#podsByNamespace ??= Map.groupBy(
      this.state.pods,
      ({ namespace }) => namespace,
    ));
    return this.#selected.getOrInsertComputed(JSON.stringify(peer), () =>
      this.namespacesOf(peer).flatMap(
        (name) => byNamespace.get(name)?.filter(({ labels }) => matches(peer.pods, labels)) ?? [],
      ),
    );
  }

  get backends(): Backends {
    return (this.#backends ??= backendsOf(this.state));
  }
}

function backendsOf({ pods, services, slices, subnets }: ClusterState): Backends {
  const isInside = matcherOf(subnets.map((cidr) => ({ cidr, except: [] })));
  const podAt = new Map<string, Pod | undefined>();
  // While two pods report one address, the address counts as neither's.
  for (const pod of pods) for (const { ip } of pod.addresses) podAt.set(ip, podAt.has(ip) ? undefined : pod);
  const slicesOf = Map.groupBy(slices, ({ namespace, service }) => nameOf({ namespace, name: service }));
  const all: Backend[] = [];
  for (const service of services) {
    for (const { name, protocol, port, nodePort } of service.ports) {
      const frontend: Frontend = { service, protocol, port, nodePort, backends: [] };
      for (const { ports, endpoints } of slicesOf.get(nameOf(service)) ?? []) {
        const target = ports.find((each) => each.name === name && each.protocol === protocol);
        if (target === undefined) continue;
        for (const address of endpoints) {
          const pod = podAt.get(address.ip);
          const backend = {
            frontend,
            address,
            protocol,
            port: target.port,
            pod,
            isOutside: !isInside(address),
          };
          frontend.backends.push(backend);
          all.push(backend);
        }
      }
    }
  }
  const leaving = new Set(all.filter(({ isOutside }) => isOutside).map(({ frontend }) => frontend.service));
  return {
    all,
    ofPod: Map.groupBy(
      all.filter(({ pod }) => pod !== undefined),
      ({ pod }) => pod!,
    ),
    leaving,
  };
}
