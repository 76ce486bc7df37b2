/** Writes the fix that attaches a container to another network, for the container's runtime. */
import type { NamingOptions } from '../flows/naming.ts';
import { labelOf } from './directory.ts';
import type { DirectoryOptions, Endpoint } from './directory.ts';
import type { ExplainNetwork } from './networks.ts';

export interface AttachOptions
  extends Pick<DirectoryOptions, 'self' | 'endpoints'>, Pick<NamingOptions, 'attachedBy'> {
  /** Whether Docker on this host is known to have the network with this ID. */
  readonly isInDocker: (id: string) => boolean;
}

/** How to attach a container of this host to a network, which its runtime may not have yet. */
export function attachFix(options: AttachOptions, container: Endpoint, { id, name }: ExplainNetwork): string {
  const { self, endpoints, attachedBy, isInDocker } = options;
  const endpoint = endpoints
    .list()
    .find(({ network, ips }) => network === container.network.id && ips.includes(container.ips[0]!));
  // The containers of Docker's macvlan driver have no endpoint.
  const runtime = endpoint === undefined ? 'docker' : (attachedBy(endpoint.id) ?? endpoint.runtime);

  if (endpoint?.policy?.names.pod !== undefined)
    return `A pod has only one network, so attach the destination to "${container.network.name}".`;

  const attach = `Attach ${labelOf(container)} to "${name}".`;
  if (runtime === 'podman')
    return `${attach} If Podman on ${self} lacks it, first run "podman network create -d overlayd ${name}".`;
  if (runtime === 'docker' && !isInDocker(id))
    return `${attach} If Docker on ${self} lacks it, first run what "overlayd docker-command ${name}" prints.`;
  return attach;
}
