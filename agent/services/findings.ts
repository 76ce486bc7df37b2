/** What the doctor says of services. */
import { isServing } from '../../proto/services/backends.ts';
import type { BackendState } from '../../proto/services/backends.ts';
import type { Service } from '../../proto/services/services.ts';
import { limited } from '../base/finding.ts';
import type { Finding } from '../base/finding.ts';

export interface NetworkService {
  readonly network: string;
  readonly service: Service;
  /** Of its addresses, in the core. */
  readonly indexes: readonly number[];
}

const check = 'services';

export function servicesFindings(services: readonly NetworkService[]): Finding[] {
  const down = services.filter(({ service: { backends } }) => !backends.some(isServing));
  return limited(
    down.map(({ network, service: { name, backends } }) => ({
      check,
      severity: 'warn',
      what: `nobody serves "${name}" on network "${network}": ${statesOf(backends)}`,
      cure: `"overlayd services inspect ${name}" names its containers and their hosts; "docker inspect" there says why a health check fails.`,
    })),
  );
}

/** `2 unhealthy, 1 starting`. */
function statesOf(backends: readonly { readonly state: BackendState }[]): string {
  const counts = new Map<BackendState, number>();
  for (const { state } of backends) counts.set(state, (counts.get(state) ?? 0) + 1);
  return Array.from(counts, ([state, count]) => `${count} ${state}`).join(', ');
}
