/** Adds to a request of Podman what its plugin protocols, netavark and CNI, leave out. */
import { isOneOff, labelledService } from '../../overlay/endpoints/service-role.ts';
import type { Networks } from '../../overlay/networks/interface.ts';
import { storedOptionOf } from '../../overlay/networks/options.ts';
import type { CallerFacts } from '../attachments/interface.ts';
import type { AttachRequest } from '../attachments/schemas.ts';
import { storedContainer } from './container-store.ts';
import type { StoredContainer } from './container-store.ts';
import { composeProjectOf, ignoredProtection } from './labels.ts';

/** Returns the arguments of `Attachments.add`. Never rejects. */
export async function completedForPodman(
  request: AttachRequest,
  networks: Pick<Networks, 'find'>,
): Promise<[AttachRequest, CallerFacts]> {
  const stored = await storedContainer(request.container);
  // On an upgraded host, a container of unknown age may be an older one.
  if (stored === undefined) return [request, { createdMs: 0 }];

  const network = networks.find(request.network) ?? {};
  const isOffOnPurpose = storedOptionOf(network, 'policy') === 'off';
  const facts = {
    createdMs: stored.createdMs,
    upstream: stored.dnsServers,
    project: composeProjectOf(stored.labels),
    ignored: isOffOnPurpose ? undefined : ignoredProtection(stored.labels, request),
  };
  return [{ ...request, service: request.service ?? aliasedService(stored.labels, request) }, facts];
}

/**
 * The service of the label with which "overlayd compose" declares replicas. The label may be the image's, so
 * it counts only for a name that the operator has given the container as an alias.
 */
function aliasedService(
  labels: StoredContainer['labels'],
  { aliases = [] }: AttachRequest,
): string | undefined {
  const service = labelledService(labels);
  return isOneOff(labels) ? undefined : aliases.find((alias) => alias === service);
}
