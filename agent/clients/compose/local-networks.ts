/** Warns of networks that keep another driver, and so do not connect the hosts through overlayd. */
import { attachmentOf } from './network-definition.ts';
import { isLanDriver, isOwnDriver, usersOf } from './networks.ts';
import type { ProjectNetwork } from './networks.ts';
import type { PlacedService } from './placement.ts';
import { areApart, described, hostsOf } from './service-groups.ts';

export function localNetworkWarnings(
  networks: readonly ProjectNetwork[],
  services: readonly PlacedService[],
): string[] {
  const local = networks.filter(({ kind }) => kind === 'local');
  const lans = local.filter(({ definition }) => isLanDriver(definition.driver));
  const apart = local.filter((network) => !lans.includes(network) && areApart(usersOf(network, services)));
  return [
    ...Map.groupBy(apart, ({ definition }) => definition.driver)
      .values()
      .map((group) => driverWarning(group, services)),
    ...lans.flatMap((network) => lanWarning(network, usersOf(network, services), networks)),
  ];
}

/** The networks have the same driver. */
function driverWarning(group: readonly ProjectNetwork[], services: readonly PlacedService[]): string {
  const users = services.filter(({ definition }) => group.some(({ key }) => definition.networks.has(key)));
  const keys = group.map(({ key }) => `"${key}"`).join(', ');
  const [subject, pronoun] =
    group.length > 1 ? [`networks ${keys} have`, 'them'] : [`network ${keys} has`, 'it'];
  return `${subject} the driver ${group[0]!.definition.driver}, so overlayd does not connect ${described(users)}. To put ${pronoun} on overlayd, set "driver: overlay".`;
}

/** The LAN connects the containers of all hosts, but each Docker knows only its own names and addresses. */
function lanWarning(
  { key, definition }: ProjectNetwork,
  users: readonly PlacedService[],
  networks: readonly ProjectNetwork[],
): string[] {
  const isConnected = networks.some(
    (other) => other.kind !== 'local' && usersOf(other, users).length === users.length,
  );
  const isFixed = ({ definition: service, hosts }: PlacedService): boolean => {
    const { ipv4_address: ipv4, ipv6_address: ipv6 } = attachmentOf(service.networks.get(key));
    return (ipv4 ?? ipv6) !== undefined && hosts.length === 1;
  };

  const effects: string[] = [];
  if (areApart(users) && !isConnected)
    effects.push('Their names do not resolve across hosts, so give them a second network without a driver.');
  if (hostsOf(users).size > 1 && !users.every(isFixed) && !isOwnDriver(definition.ipam.driver)) {
    effects.push(
      'Two hosts can assign the same address, so give each service one host and an ipv4_address, or each host its own ip_range.',
    );
  }
  if (effects.length === 0) return [];
  return [
    `network "${key}" has the driver ${definition.driver}, and keeps ${described(users)} on the LAN. ${effects.join(' ')}`,
  ];
}
