/** What the override adds to a service that runs on this host. */
import { ENDPOINT_LABEL, SERVICE_LABEL, labelledService } from '../../overlay/endpoints/service-role.ts';
import type { PlacedService } from './placement.ts';

/** The labels that a service of this host needs. The user's own labels stay. */
export function localSettings({ name, definition, hosts, isGlobal }: PlacedService): object | undefined {
  const hasReplicas = hosts.length > 1 || isGlobal;
  const isValidName = labelledService({ [SERVICE_LABEL]: name }) !== undefined;
  const labels = new Map<string, string>();
  if (hasReplicas && isValidName) labels.set(SERVICE_LABEL, name);
  if (definition.deploy.endpoint_mode === 'dnsrr') labels.set(ENDPOINT_LABEL, 'dnsrr');

  for (const key of definition.labels.keys()) labels.delete(key);
  return labels.size > 0 && definition.networks.size > 0 ? { labels } : undefined;
}
