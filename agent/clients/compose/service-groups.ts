/** Compares and describes the hosts of several services, for warnings. */
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';
import type { PlacedService } from './placement.ts';

export function hostsOf(services: readonly PlacedService[]): Set<string> {
  return new Set(services.flatMap(({ hosts }) => hosts));
}

/** Whether one of the services runs on a host that lacks another one. */
export function areApart(services: readonly PlacedService[]): boolean {
  const { size } = hostsOf(services);
  return services.some(({ hosts }) => hosts.length < size);
}

export function described(services: readonly PlacedService[]): string {
  return listed(services.map(({ name, hosts }) => `"${name}" (on ${listedHosts(hosts)})`));
}
