/**
 * Resolves the destination of `overlayd explain`, and explains why the gateway would not route a packet to
 * it.
 */
import { findName } from '../../../proto/names/lookup.ts';
import { cidrContains } from '../../../proto/prefix.ts';
import { canonicalIp, ipFamily } from '../../platform/config/address.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { interfaceIndex } from '../../platform/io/ifreq.ts';
import { lookUpRoute } from '../../platform/io/netlink/route-lookup.ts';
import { isDefault, localRoutes } from '../../overlay/networks/subnets/local-routes.ts';
import * as causes from './causes.ts';
import { labelOf } from './directory.ts';
import type { Directory, Endpoint } from './directory.ts';
import { hasAddress, ofFamily } from './networks.ts';
import type { ExplainNetwork } from './networks.ts';
import type { Cause } from './schemas.ts';

/** The address ranges to which the packet core never routes. */
const NOT_UNICAST = ['0.0.0.0/8', '127.0.0.0/8', '224.0.0.0/3', '::/64', 'ff00::/8'];
export const isUnicast = (ip: string): boolean => !NOT_UNICAST.some((range) => cidrContains(range, ip));

/** The usual reasons for which overlayd does not know the name of a container that exists. */
const WHY_UNKNOWN = [
  'If it was started without a network of overlayd, run "docker network connect NETWORK CONTAINER" or "podman network connect NETWORK CONTAINER".',
  'In Compose, declare the network with "external: true". In Nomad, use the mode cni/NETWORK.',
  "A pod is named POD.NAMESPACE.pod.cluster.local, and is unknown if it uses the host's network.",
  'For a machine outside the cluster, or a host as the source, give its address.',
];

export interface Target {
  /** The interface that the container sends from. */
  readonly sender: Endpoint;
  readonly ip: string;
  /** The name that the user gave, or the address. */
  readonly label: string;
  /** The overlay network that the address belongs to, if any. */
  readonly network: ExplainNetwork | undefined;
  /** The address is a virtual IP of `network`. */
  readonly isService?: boolean | undefined;
  /** The cluster was searched, and no container has the address. */
  readonly isVacant?: boolean | undefined;
  /** The fix that attaches the sender to `network`, if that is not its own. */
  readonly attachFix?: string | undefined;
}

/**
 * Resolves the destination and selects the sending interface from `senders`, which are the interfaces of one
 * container. Throws OverlaydError if `to` is an unknown name.
 */
export function targetOf(directory: Directory, senders: readonly Endpoint[], to: string, label = to): Target {
  const ip = canonicalIp(to) ?? resolve(directory, senders, to);
  const hasService = (network: ExplainNetwork): boolean => directory.serviceAt(ip, network) !== undefined;
  const owns = (network: ExplainNetwork): boolean => hasAddress(network, ip) || hasService(network);
  const near = senders.find(({ network }) => owns(network));
  if (near !== undefined) return { sender: near, ip, label, network: near.network };
  // A container's default route points to a network that has a gateway.
  const sender =
    senders.find(({ network }) => ofFamily(network.hostGateways, ip) !== undefined) ?? senders[0]!;
  const owners = directory.networks.filter(owns);
  const network = owners.find(({ routed }) => routed && sender.network.routed) ?? owners[0];
  return { sender, ip, label, network, isService: network && hasService(network) };
}

/**
 * Resolves a name as the sender's resolver does, and then on the other networks. An address of an IP version
 * that the sender has is preferred. For the sender's own service, that of another backend is preferred,
 * because a packet to the sender's own address never reaches the network.
 */
function resolve(directory: Directory, senders: readonly Endpoint[], name: string): string {
  const own = senders.flatMap(({ ips }) => ips);
  const networks = [...senders.map((sender) => sender.network), ...directory.networks];
  const resolved = resolveAsSender(directory, senders[0]!, name);
  if (resolved?.length === 0) throw reservedName(senders[0]!, name);
  const addresses =
    resolved ??
    networks.map((network) => directory.addressesOf(name, network)).find(({ length }) => length > 0);
  const usable = addresses?.filter((ip) => ofFamily(own, ip) !== undefined) ?? [];
  const address = usable.find((ip) => !own.includes(ip)) ?? usable[0] ?? addresses?.[0];
  if (address === undefined) throw notFound('container or service', name);
  return address;
}

/** Throws OverlaydError if the resolver hides the name, or finds it on a network of another driver. */
function resolveAsSender(
  directory: Directory,
  sender: Endpoint,
  name: string,
): readonly string[] | undefined {
  const networks = directory.searchedBy(sender);
  const found = findName(name, networks);
  if (found?.network.overlay !== undefined && found.match !== 'upstream') return found.match;
  if (!found && !networks.some(({ addresses }) => addresses(name.toLowerCase()))) return undefined;
  const result = found
    ? `resolves on network "${found.network.name}", which is not a network of overlayd`
    : 'does not resolve, because a link or the name of a network hides it';
  throw new OverlaydError('OVL_EXPLAIN', `for ${labelOf(sender)}, the name "${name}" ${result}`, {
    hint: 'Give the destination as NAME.NETWORK, or give its address.',
    exitCode: 5,
  });
}

function reservedName(sender: Endpoint, name: string): OverlaydError {
  const message = `for ${labelOf(sender)}, the name "${name}" does not resolve, because it is kept for a container that is not running`;
  return new OverlaydError('OVL_EXPLAIN', message, {
    hint: 'Start that container. The other containers of this name are copies of it, or belong to another Compose project.',
    exitCode: 5,
  });
}

/** Other hosts match the first words of the message, so they must not change. */
export function notFound(what: string, name: string): OverlaydError {
  const hints = [
    'overlayd knows only the running containers on its own networks, which "overlayd containers" lists.',
    ...(canonicalIp(name) === undefined ? WHY_UNKNOWN : []),
  ];
  return new OverlaydError('OVL_EXPLAIN', `there is no ${what} ${JSON.stringify(name)}`, {
    hint: hints.join(' '),
    exitCode: 5,
  });
}

/** Returns a cause if the target is on another overlay network that the sender's network is not routed to. */
export function whyIsolated(target: Target): Cause | undefined {
  const { sender, ip, label, network, isVacant, attachFix = '' } = target;
  if (network === undefined || network === sender.network) return undefined;
  const [from, to] = [
    { label: labelOf(sender), network: sender.network },
    { label, network },
  ];
  if (target.isService === true) return causes.foreignService(from, to, attachFix);
  if (isVacant === true) return causes.vacantAddress(sender.network, network, ip);
  return causes.differentNetworks(from, to, attachFix);
}

/** Explains why this host's gateway has no route to the target. */
export function whyNotRouted(target: Target): Cause {
  const { sender, ip, network } = target;
  if (sender.network.hostGateways.includes(ip)) return causes.gatewayHasNoPorts(ip);
  if (network !== undefined)
    return (
      whyIsolated(target) ??
      (network.index === undefined ? causes.routingLimitReached(network) : causes.unknownAddress(ip, network))
    );
  return isUnicast(ip) ? causes.noOutboundAccess(sender.network, ip) : causes.notUnicast(ip);
}

/**
 * Returns a cause if a packet for another overlay network is passed to the host's network stack, where it
 * would be lost. Returns undefined if the host has its own route to the address, or if no container has the
 * address and the host sends the packet to its router.
 */
export function whyHostCannotDeliver(target: Target): Cause | undefined {
  if (target.sender.network.hostGateways.includes(target.ip)) return undefined;
  if (target.network === undefined) return undefined;
  const hasRoute = localRoutes().some(({ cidr }) => !isDefault(cidr) && cidrContains(cidr, target.ip));
  return hasRoute || (target.isVacant === true && leavesHost(target.ip)) ? undefined : whyNotRouted(target);
}

function leavesHost(ip: string): boolean {
  const route = lookUpRoute({ to: ip });
  return route !== undefined && route.device !== interfaceIndex(HOST_LINK);
}

/**
 * Returns the packet's source address. Throws OverlaydError if the sender has no address of the target's IP
 * version.
 */
export function sourceOf({ sender, ip }: Target): string {
  const source = ofFamily(sender.ips, ip);
  if (source !== undefined) return source;
  throw lacksFamily(sender, ip);
}

export function lacksFamily(container: Pick<Endpoint, 'name' | 'ips'>, ip: string): OverlaydError {
  return new OverlaydError('OVL_EXPLAIN', `${labelOf(container)} has no IPv${ipFamily(ip)} address`, {
    exitCode: 2,
  });
}
