/** Explains what stops a packet for which the option `egress-via` names a host, at both ends of that hop. */
import { parsePrefixOrIp } from '../../../proto/prefix.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { setting } from '../../platform/base/setting.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { lookUpRoute } from '../../platform/io/netlink/route-lookup.ts';
import { unreadableListFix } from '../../overlay/egress-hosts/advice.ts';
import type { ChosenRoute, EgressHostsFeature } from '../../overlay/egress-hosts/feature.ts';
import { egressBypassFinding } from '../../overlay/endpoints/bypass.ts';
import { isForwarding } from '../../overlay/gateway/kernel-settings.ts';
import { isNamedPrefix } from '../../overlay/networks/egress-via.ts';
import { routeSourceIn } from '../../overlay/ports/gateway-families.ts';
import { noOutboundAccess } from './causes.ts';
import type { DirectoryOptions, Endpoint } from './directory.ts';
import { hasAddress } from './networks.ts';
import type { ExplainNetwork } from './networks.ts';
import type { Cause } from './schemas.ts';
import type { Target } from './target.ts';

export interface EgressOptions extends Pick<DirectoryOptions, 'self' | 'endpoints'> {
  readonly egressHosts: Pick<EgressHostsFeature, 'routesOf' | 'adviceOn' | 'destinations'>;
}

export function egressRouteOf(
  { egressHosts }: EgressOptions,
  network: ExplainNetwork,
  ip: string,
): ChosenRoute | undefined {
  return egressHosts.destinations.routeOf(egressHosts.routesOf(network), parsePrefixOrIp(ip)!);
}

/**
 * The container's own routes choose the network, and with it the egress host. Throws OverlaydError if they
 * choose an interface of another driver.
 */
export async function routedSender(
  options: EgressOptions,
  senders: readonly Endpoint[],
  { sender, ip, network }: Target,
): Promise<Endpoint> {
  if (network !== undefined) return sender;
  const withEgressHost = senders.find((each) => egressRouteOf(options, each.network, ip));
  if (withEgressHost === undefined) return sender;

  const own = options.endpoints.list().filter((each) => each.network === sender.network.id);
  const endpoint = own.find(({ ips }) => ips.includes(sender.ips[0]!));
  const source = endpoint?.netns && (await routeSourceIn(endpoint.netns, ip));
  if (!source) return sender;

  const routed = senders.find((each) => hasAddress(each.network, source));
  if (routed !== undefined) return routed;

  const { destination } = egressRouteOf(options, withEgressHost.network, ip)!;
  const { what, cure } = egressBypassFinding({
    container: sender.name || sender.ips[0]!,
    network: withEgressHost.network.name,
    destination: ip,
    source,
    wouldPriorityHelp: endpoint?.runtime === 'docker' && !isNamedPrefix(destination),
  });
  throw new OverlaydError('OVL_EXPLAIN', what, { hint: cure });
}

/** Why the sender's host does not send the packet to an egress host. The fix is that for the first host. */
export function whyNoEgressHost(
  { egressHosts, self }: EgressOptions,
  network: ExplainNetwork,
  { destination, hosts, host }: ChosenRoute,
): Cause {
  if (host !== undefined) return egressPending(`This host has no path to the egress host ${host} yet.`);

  const obstacles = hosts.flatMap((each) => {
    const advice = egressHosts.adviceOn(network, each);
    return advice === undefined ? [] : { detail: `${each} ${advice.why}.`, fix: advice.fix };
  });

  const detail = [`No egress host for ${destination} is usable.`, ...obstacles.map((each) => each.detail)];
  const fix = obstacles[0]?.fix ?? unreadableListFix(self);
  return { cause: 'no-egress-host', detail: detail.join(' '), fix };
}

export function egressPending(detail: string): Cause {
  const fix = 'Try again in a few seconds. If nothing changes, run "overlayd doctor" on both hosts.';
  return { cause: 'egress-pending', detail, fix };
}

/**
 * Why this host accepts only replies to the address. The sender's host may count an address as `internet`
 * that this host knows as its own or as a part of its LAN. The option must then name that address.
 */
export function whyClosed(options: EgressOptions, network: ExplainNetwork, ip: string): Cause {
  const { self, egressHosts } = options;

  const route = egressRouteOf(options, network, ip);
  if (route === undefined && egressHosts.destinations.publicAddresses.includes(ip)) {
    const detail = `${ip} is a public address of ${self}, to which containers connect from their own host. That host does not know the address.`;
    return { ...egressPending(detail), cause: 'not-shared' };
  }

  const steps = [];
  if (route?.owner !== 'local')
    steps.push(`Add ${ip}@${self} to the option egress-via of network "${network.name}".`);
  if (!egressHosts.destinations.isOpen(parsePrefixOrIp(ip)!))
    steps.push(`On ${self}, add ${ip} to ${setting('share-lan')}, and restart overlayd.`);

  const isServing = egressHosts.routesOf(network).some(({ owner }) => owner === 'local');
  if (steps.length === 0 || !isServing)
    return egressPending(`${self} does not act as an egress host of the network yet.`);

  const detail = `${self} does not share ${ip} with the containers of other hosts.`;
  return { cause: 'not-shared', detail, fix: steps.join(' ') };
}

/** Why the kernel of the egress host does not forward the packet. Undefined if it would. */
export function whyNotForwarded(host: string, network: ExplainNetwork, ip: string): Cause | undefined {
  if (lookUpRoute({ to: ip }) !== undefined)
    return isForwarding(ipFamily(ip)) ? undefined : noOutboundAccess(network, ip);

  const fix = `Give ${host} a route to ${ip}, or name another host in egress-via.`;
  return { cause: 'no-route', detail: `The egress host ${host} has no route to ${ip}.`, fix };
}
