/** Compares and describes the hosts of several services, for warnings. */
import { listed, listedHosts } from '../../platform/base/findings/limits.ts';

interface Named {
  readonly name: string;
}

interface Hosted extends Named {
  readonly hosts: readonly string[];
}

export function hostsOf(services: readonly Hosted[]): Set<string> {
  return new Set(services.flatMap(({ hosts }) => hosts));
}

/** Whether one of the services runs on a host that lacks another one. */
export function areApart(services: readonly Hosted[]): boolean {
  const { size } = hostsOf(services);
  return services.some(({ hosts }) => hosts.length < size);
}

export function described(services: readonly Hosted[]): string {
  return listed(services.map(({ name, hosts }) => `"${name}" (on ${listedHosts(hosts)})`));
}

export function quotedNames(services: readonly Named[], shownMax?: number): string {
  return listed(
    services.map(({ name }) => `"${name}"`),
    shownMax,
  );
}

/** The start of a sentence, such as `service "web" has` or `services "web", "db" have`. */
export function servicesThat(
  services: readonly Named[],
  singular: string,
  plural: string,
  shownMax?: number,
): string {
  const names = quotedNames(services, shownMax);
  return services.length === 1 ? `service ${names} ${singular}` : `services ${names} ${plural}`;
}

/** Lists each service under each of its keys, so that one warning can name all services with one cause. */
export function groupedBy<T>(
  services: readonly T[],
  keysOf: (service: T) => readonly string[],
): Map<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const service of services)
    for (const key of new Set(keysOf(service))) groups.getOrInsert(key, []).push(service);
  return groups;
}
