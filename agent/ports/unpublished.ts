/**
 * Finds the containers whose requested ports (`-p`) are not open, and the reason. Docker accepts `-p` on any network.
 */
import type { EndpointRecord } from '../docker/driver/driver-store.ts';
import type { Cause } from '../gateway/causes.ts';
import type { NamedContainer } from '../names/feature.ts';

export interface Unpublished {
  readonly endpoint: string;
  readonly container: string;
  readonly network: string;
  readonly ports: string;
  readonly why: string;
  readonly cure: string;
}

export interface UnpublishedFacts {
  readonly endpoints: Iterable<EndpointRecord>;
  readonly containers: readonly NamedContainer[];
  readonly network: (id: string) => { readonly name: string; readonly internal: boolean } | undefined;
  /** Why this host does not forward ports to the network with this ID; undefined if it does. */
  readonly whyClosed: (network: string) => Cause | undefined;
}

export function unpublished({ endpoints, containers, network, whyClosed }: UnpublishedFacts): Unpublished[] {
  const all = [...endpoints];
  return containers.flatMap(({ name: container, namespace, isElsewhere }) => {
    const own = all.filter(({ sandbox }) => sandbox === namespace);
    const wanting = own.filter(({ wantedPorts }) => wantedPorts !== undefined);
    const first = wanting.find(({ overlay }) => network(overlay)?.internal === false) ?? wanting[0];
    // The container is also attached to a network of another driver, which may publish the ports.
    if (first?.wantedPorts === undefined || isElsewhere) return [];
    if (own.some(({ published }) => published !== undefined)) return [];
    const { name = first.overlay, internal = false } = network(first.overlay) ?? {};
    const { why, cure } = internal
      ? {
          why: `network "${name}" is internal`,
          cure: 'Connect the container to a network that is not internal, and start it again.',
        }
      : (whyClosed(first.overlay) ?? {
          why: `Docker did not publish them, or this host was not the gateway of network "${name}" when the container started`,
          cure: `docker restart ${container}`,
        });
    return [{ endpoint: first.id, container, network: name, ports: first.wantedPorts, why, cure }];
  });
}
