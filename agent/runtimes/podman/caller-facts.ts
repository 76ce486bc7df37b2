/** Adds to a request of Podman what its plugin protocols, netavark and CNI, leave out. */
import { nameKey } from '../../../proto/services/containers.ts';
import { isOneOff, labelledService, wantsVip } from '../../overlay/endpoints/service-role.ts';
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
    wantsVip: wantsVip(stored.labels),
    ignored: isOffOnPurpose ? undefined : ignoredProtection(stored.labels, request),
  };
  const service = request.service ?? aliasedService(stored.labels, request);
  return [{ ...request, service, ...(facts.wantsVip && { aliases: withNameLast(request) }) }, facts];
}

/**
 * Podman lists the given aliases before the short ID and the host name. Compose gives the container's name as
 * an alias too, which must get no virtual IP.
 */
function withNameLast({ name = '', aliases = [] }: AttachRequest): string[] {
  const isName = (alias: string): number => Number(nameKey(alias) === nameKey(name));
  return aliases.toSorted((a, b) => isName(a) - isName(b));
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
