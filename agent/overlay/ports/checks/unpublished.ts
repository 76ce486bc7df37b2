/**
 * Finds the containers whose requested ports (`-p`) are not open, and the reason. Docker accepts `-p` on any
 * network.
 */
import type { Endpoint } from '../../endpoints/endpoint.ts';
import type { Cause } from '../../gateway/causes.ts';

export interface Unpublished {
  readonly container: string;
  readonly network: string;
  readonly ports: string;
  readonly why: string;
  readonly fix: string;
}

export interface UnpublishedFacts {
  /** All endpoints of this host. */
  readonly all: readonly Endpoint[];
  readonly network: (id: string) => { readonly name: string; readonly internal: boolean } | undefined;
  /** Why this host does not forward ports to the network with this ID; undefined if it does. */
  readonly whyClosed: (network: string) => Cause | undefined;
}

/**
 * Returns undefined unless the endpoint is the one that should have published its started container's ports,
 * and has not.
 */
export function unpublished(
  { id, runtime, netns, network: networkId, workload, wantedPorts: ports }: Endpoint,
  { all, network, whyClosed }: UnpublishedFacts,
): Unpublished | undefined {
  // If the container is also attached to a network of another driver, that driver may have published the
  // ports.
  if (ports === undefined || netns === undefined || workload?.container?.hasOtherNetworks !== false)
    return undefined;
  const siblings = all.filter((each) => each.netns === netns);
  const requesting = siblings.filter(({ wantedPorts }) => wantedPorts !== undefined);
  const responsible = requesting.find((each) => network(each.network)?.internal === false) ?? requesting[0];
  if (responsible?.id !== id || siblings.some(({ published = [] }) => published.length > 0)) return undefined;
  // The runtime revokes the ports of a container that is ending, and its name may arrive only after that.
  // Docker also revokes them from an interim gateway, but then asks another endpoint.
  const requests = siblings.flatMap(({ portRequest: each }) => (each?.kind === 'offer' ? [] : (each ?? [])));
  if (requests.length > 0 && requests.every((request) => request.ports.length === 0)) return undefined;
  const { name = networkId, internal = false } = network(networkId) ?? {};
  const { why, fix } = internal
    ? {
        why: `network "${name}" is internal`,
        fix: 'Connect the container to a network that is not internal, and start it again.',
      }
    : (whyClosed(networkId) ?? {
        why: `the container runtime did not publish them, or this host was not the gateway of network "${name}" when the container started`,
        fix:
          runtime === 'docker' || runtime === 'podman'
            ? `${runtime} restart ${workload.name}`
            : 'Restart the container.',
      });
  return { container: workload.name, network: name, ports, why, fix };
}
