/**
 * Decides which conntrack entries of the host a change has made stale.
 *
 * The kernel applies NAT rules to the first packet of a flow. Later packets follow the entry, and each one
 * renews it. An entry is stale when an added rule would translate the flow differently, or when the rule that
 * translated it is gone. The entries of other programs' rules stay.
 *
 * A TCP or SCTP connection that was answered cannot move to another address, so deleting its entry could only
 * break it. Such an entry stays until its container leaves.
 */
import { cidrContains } from '../../../proto/prefix.ts';
import { PROTOCOL_NUMBERS } from '../base/ip-protocols.ts';
import type { ConntrackEntry, Tuple } from '../io/netfilter/conntrack.ts';
import type { DnatRule, NatRule, RedirectRule, SnatRule } from './nat-rule.ts';

export type IsStale = (entry: ConntrackEntry) => boolean;

/** The `hostIp` of a rule that matches all IPv4 loopback addresses. */
const LOOPBACK_NETWORK = '127.0.0.0';

/** The addresses and routes of this host after the change. */
export interface HostView {
  readonly addresses: ReadonlySet<string>;
  /** The subnets that this host routes to the host link. */
  readonly linked: readonly string[];
}

/** Selects the entries that are stale after NAT rules were added, repaired or removed. */
export function staleAfterRules(
  added: readonly NatRule[],
  removed: readonly NatRule[],
  host: HostView,
): IsStale {
  const [newDnat, oldDnat] = [dnatLookup(added, host), dnatLookup(removed, host)];
  const [newSnat, oldSnat] = [snatLookup(added, host), snatLookup(removed, host)];
  const [newGateways, oldGateways] = [gatewayTargets(added), gatewayTargets(removed)];
  const [newRedirect, oldRedirect] = [redirectLookup(added), redirectLookup(removed)];
  const hasStaleDestination = (entry: ConntrackEntry): boolean => {
    const [redirect, formerRedirect] = [newRedirect(entry), oldRedirect(entry)];
    if (redirect !== undefined) return !followsDnat(entry, redirect);
    if (formerRedirect !== undefined) return followsDnat(entry, formerRedirect);
    const { destination } = entry.original;
    if (newGateways.has(destination)) return entry.reply.source !== newGateways.get(destination);
    if (oldGateways.has(destination)) return entry.reply.source === oldGateways.get(destination);
    const rule = newDnat(entry.protocol, entry.original);
    if (rule !== undefined) return !followsDnat(entry, rule);
    const former = oldDnat(entry.protocol, entry.original);
    if (former !== undefined) return followsDnat(entry, former);
    // The proxy on the port has sent first, and the client's packets match the reply direction.
    return !isSourceTranslated(entry) && newDnat(entry.protocol, entry.reply) !== undefined;
  };
  const newInternal = added.filter((rule) => rule.kind === 'internal');
  const hasStaleSource = (entry: ConntrackEntry): boolean => {
    const internal = newInternal.find(({ subnet }) => isInAny([subnet], entry.original.destination));
    if (internal !== undefined) return entry.reply.destination !== internal.gateway;
    const rule = newSnat(entry);
    if (rule !== undefined) return !followsSnat(entry, rule);
    const former = oldSnat(entry);
    return former !== undefined && followsSnat(entry, former);
  };
  return (entry) => !isConnection(entry) && (hasStaleDestination(entry) || hasStaleSource(entry));
}

/**
 * Selects the entries that are stale after this host gained or lost addresses. The DNAT `rules` are
 * unchanged, but they match local addresses only.
 */
export function staleAfterAddresses(
  rules: readonly NatRule[],
  gained: ReadonlySet<string>,
  lost: ReadonlySet<string>,
  linked: readonly string[],
): IsStale {
  const dnat = rules.filter(({ kind }) => kind === 'dnat');
  const atGained = staleAfterRules(dnat, [], { addresses: gained, linked });
  const atLost = staleAfterRules([], dnat, { addresses: lost, linked });
  const hasLostSource = (entry: ConntrackEntry): boolean =>
    !isConnection(entry) && lost.has(entry.reply.destination) && isInAny(linked, entry.original.source);
  return (entry) => atGained(entry) || atLost(entry) || hasLostSource(entry);
}

/**
 * Selects the entries of removed containers. The next container with the same address must not inherit their
 * flows.
 */
export function staleAfterContainers(ips: ReadonlySet<string>): IsStale {
  return ({ original, reply }) => ips.has(original.source) || ips.has(reply.source);
}

/**
 * Selects the outbound entries of other hosts' containers that are gone. A container's record can also vanish
 * because its host is cut off, so connections stay.
 */
export function staleAfterSources(hasLeft: (ip: string) => boolean): IsStale {
  return (entry) => !isConnection(entry) && isSourceTranslated(entry) && hasLeft(entry.original.source);
}

export function isInAny(subnets: readonly string[], ip: string): boolean {
  return subnets.some((subnet) => cidrContains(subnet, ip));
}

/** Maps each gateway address to the address of this host that it is translated to. */
function gatewayTargets(rules: readonly NatRule[]): ReadonlyMap<string, string> {
  return new Map(rules.flatMap((rule) => (rule.kind === 'gateway' ? [[rule.gateway, rule.toIp]] : [])));
}

/** Returns a function that finds the redirect for an entry. */
function redirectLookup(rules: readonly NatRule[]): (entry: ConntrackEntry) => RedirectRule | undefined {
  const redirects = rules.filter((rule) => rule.kind === 'redirect');
  const byKey = new Map(
    redirects.map((rule) => [`${rule.protocol} ${rule.source} ${rule.hostIp} ${rule.hostPort}`, rule]),
  );
  return ({ protocol, original: { source, destination, destinationPort } }) =>
    byKey.size === 0 ? undefined : byKey.get(`${protocol} ${source} ${destination} ${destinationPort}`);
}

/**
 * Returns a function that finds the rule for packets with a tuple. A host can have thousands of these rules.
 */
function dnatLookup(
  rules: readonly NatRule[],
  { addresses }: HostView,
): (protocol: number, tuple: Tuple) => DnatRule | undefined {
  const byPort = new Map<number, DnatRule[]>();
  for (const rule of rules)
    if (rule.kind === 'dnat') byPort.set(rule.hostPort, [...(byPort.get(rule.hostPort) ?? []), rule]);
  return (protocol, { destination, destinationPort }) => {
    const isToLoopback = isLoopback(destination);
    if (!isToLoopback && !addresses.has(destination)) return undefined;
    const matches = ({ hostIp }: DnatRule): boolean =>
      hostIp === destination || hostIp === (isToLoopback ? LOOPBACK_NETWORK : undefined);
    return byPort.get(destinationPort)?.find((rule) => rule.protocol === protocol && matches(rule));
  };
}

function isLoopback(ip: string): boolean {
  return ip === '::1' || ip.startsWith('127.');
}

/** Returns a function that finds the rule for an entry. These rules see the destination after DNAT. */
function snatLookup(
  rules: readonly NatRule[],
  { addresses, linked }: HostView,
): (entry: ConntrackEntry) => SnatRule | undefined {
  const snat = rules.filter((rule) => rule.kind === 'snat');
  return ({ original, reply: { source: destination } }) => {
    if (addresses.has(destination)) return undefined;
    return snat.find(
      (rule) =>
        isInAny([rule.subnet], original.source) &&
        (rule.destination ?? destination) === destination &&
        rule.isHairpin === isInAny(linked, destination) &&
        (!rule.isHairpin || original.destination !== destination),
    );
  };
}

function followsDnat({ reply }: ConntrackEntry, { toIp, toPort }: DnatRule | RedirectRule): boolean {
  return reply.source === toIp && reply.sourcePort === toPort;
}

function followsSnat(entry: ConntrackEntry, { toIp }: SnatRule): boolean {
  return toIp === undefined ? isSourceTranslated(entry) : entry.reply.destination === toIp;
}

function isSourceTranslated({ original, reply }: ConntrackEntry): boolean {
  return reply.destination !== original.source;
}

function isConnection({ protocol, isReplied }: ConntrackEntry): boolean {
  return isReplied && (protocol === PROTOCOL_NUMBERS.tcp || protocol === PROTOCOL_NUMBERS.sctp);
}
