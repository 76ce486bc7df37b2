/**
 * Tells the flow log which addresses kube-proxy translates to pods. A client's port reports such a connection
 * twice: first with the Service's address, and again with the backend, after DNAT has sent the packet back.
 */
import { matcherOf } from './policy/blocks.ts';
import { objectsOf } from './policy/cluster-objects.ts';
import type { ClusterObjects } from './policy/cluster-objects.ts';
import { nameOf } from './policy/network-policy.ts';
import type { EndpointSlice, Service } from './policy/objects.ts';

type Collections = Pick<ClusterObjects['collections'], 'services' | 'endpointslices'>;

/** Stands for the addresses of all Nodes. */
const ANY_NODE = 'node';

/** Each index is built at its first use after a change. */
export class PodServices {
  readonly #collections: Collections;
  readonly #podSubnets: () => readonly string[];
  readonly #hasOnlyPods = new Map<string, boolean>();
  #serviceAt: ReadonlyMap<string, string> | undefined;
  #slicesOf: ReadonlyMap<string, readonly EndpointSlice[]> | undefined;

  constructor(collections: Collections, podSubnets: () => readonly string[]) {
    this.#collections = collections;
    this.#podSubnets = podSubnets;
    collections.services.changed.watch(() => (this.#serviceAt = undefined));
    collections.endpointslices.changed.watch(() => {
      this.#slicesOf = undefined;
      this.#hasOnlyPods.clear();
    });
  }

  /**
   * Whether all backends of the Service at this address are pods. A backend outside the pod network has no
   * port of overlayd, so only the client's port reports a connection to it.
   */
  leadsToPods(address: string, protocol: string, port: number, isNode: boolean): boolean {
    const serviceAt = (this.#serviceAt ??= new Map(
      objectsOf(this.#collections.services).flatMap((service) =>
        frontendsOf(service).map((frontend) => [frontend, nameOf(service)]),
      ),
    ));
    const at = (host: string): string | undefined => serviceAt.get(`${host} ${protocol} ${port}`);
    const name = at(address) ?? (isNode ? at(ANY_NODE) : undefined);
    return name !== undefined && this.#hasOnlyPods.getOrInsertComputed(name, () => this.#checkBackends(name));
  }

  #checkBackends(name: string): boolean {
    this.#slicesOf ??= Map.groupBy(objectsOf(this.#collections.endpointslices), ({ namespace, service }) =>
      nameOf({ namespace, name: service }),
    );
    const backends = this.#slicesOf.get(name)?.flatMap(({ endpoints }) => endpoints) ?? [];
    const isPod = matcherOf(this.#podSubnets().map((cidr) => ({ cidr, except: [] })));
    return backends.length > 0 && backends.every((backend) => isPod(backend));
  }
}

/** kube-proxy masquerades a pod at the other addresses of a Service, unless its traffic policy is `Local`. */
function frontendsOf({ clusterIps, externalIps, isLocal, ports }: Service): string[] {
  return ports.flatMap(({ protocol, port, nodePort }) => [
    ...[...clusterIps, ...(isLocal ? externalIps : [])].map(({ ip }) => `${ip} ${protocol} ${port}`),
    ...(isLocal && nodePort !== undefined ? [`${ANY_NODE} ${protocol} ${nodePort}`] : []),
  ]);
}
