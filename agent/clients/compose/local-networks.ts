/** Warns of networks that keep another driver, and so do not connect the hosts through overlayd. */
import type { ProjectNetwork } from './networks.ts';
import type { PlacedService } from './placement.ts';
import { areApart, described } from './service-groups.ts';

export function localNetworkWarning(
  { key, kind, definition }: ProjectNetwork,
  services: readonly PlacedService[],
): string[] {
  const users = services.filter((service) => service.definition.networks.has(key));
  if (kind !== 'local' || !areApart(users)) return [];
  return [
    `network "${key}" has the driver ${definition.driver}, so overlayd does not connect ${described(users)}. To put it on overlayd, set "driver: overlay".`,
  ];
}
