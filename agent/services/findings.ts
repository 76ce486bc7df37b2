/** Findings of `overlayd doctor` about services. */
import { isServing } from '../../proto/services/backends.ts';
import type { BackendState } from '../../proto/services/backends.ts';
import type { Service } from '../../proto/services/services.ts';
import { limited } from '../base/finding.ts';
import type { Finding } from '../base/finding.ts';

export interface NetworkService {
  readonly network: string;
  readonly service: Service;
  /** The service's row indexes in the packet core, one per virtual IP. */
  readonly indexes: readonly number[];
}

const check = 'services';

export function servicesFindings(services: readonly NetworkService[]): Finding[] {
  const down = services.filter(({ service: { backends } }) => !backends.some(isServing));
  return limited(
    down.map(({ network, service: { name, backends } }) => ({
      check,
      severity: 'warn',
      what: `service "${name}" on network "${network}" has no healthy backend: ${statesOf(backends)}`,
      cure: `Run "overlayd services inspect ${name}" to list its containers and their hosts. On such a host, "docker inspect" shows why a health check fails.`,
    })),
  );
}

/** Counts the backends by state, as in `2 unhealthy, 1 starting`. */
function statesOf(backends: readonly { readonly state: BackendState }[]): string {
  const counts = new Map<BackendState, number>();
  for (const { state } of backends) counts.set(state, (counts.get(state) ?? 0) + 1);
  return Array.from(counts, ([state, count]) => `${count} ${state}`).join(', ');
}
