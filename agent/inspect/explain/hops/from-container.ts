/** Traces the first hop of a packet that a container on this host sends. */
import type { DropReason } from '../../../datapath/dataplane/shared/core.ts';
import { DNS_PORT } from '../../../../proto/names/message.ts';
import { prefersSameHost } from '../../../../proto/services/preference.ts';
import type { DryRunOutcome } from '../../../datapath/dataplane/dataplane.ts';
import { ipFamily } from '../../../platform/config/address.ts';
import { attachFix } from '../attach-fix.ts';
import * as causes from '../causes.ts';
import * as crossings from '../crossings.ts';
import { Directory } from '../directory.ts';
import type { Endpoint } from '../directory.ts';
import { egressRouteOf, routedSender, whyNoEgressHost } from '../egress.ts';
import { withFirewall } from '../firewall.ts';
import { NOT_TRANSLATED_YET, translationOf, withTranslation } from '../hairpin.ts';
import { masqueradedAs, ownIps } from '../hosts.ts';
import { hasAddress, isNeverRouted, ofFamily } from '../networks.ts';
import { lookUp, withPolicy } from '../policy.ts';
import { withPreference } from '../preference.ts';
import { probeFrame } from '../probe-packet.ts';
import type { HopResult, Cause, Connection } from '../schemas.ts';
import {
  isUnicast,
  notFound,
  whyIsolated,
  sourceOf,
  targetOf,
  whyHostCannotDeliver,
  whyNotRouted,
} from '../target.ts';
import type { Target } from '../target.ts';
import { withPublishedPort } from '../wrong-port.ts';
import { forwarded, sentToHost } from './delivery.ts';
import { dropped, dryRun, isHostGateway, lost, macAt } from './hop.ts';
import type { HopContext } from './hop.ts';
import { through } from './interface-troubles.ts';

/**
 * Traces a packet that a container on this host sends. Throws OverlaydError if the source or destination is
 * unknown.
 */
export async function fromContainer(context: HopContext, connection: Connection): Promise<HopResult> {
  const directory = new Directory(context);
  const senders = directory.find(connection.from).filter(({ host }) => host === context.self);
  if (senders.length === 0) throw notFound('container', connection.from);

  const ports = (): number[] => senders.flatMap((sender) => directory.portOf(sender) ?? []);
  const to = connection.isDnsName === true ? lookUp(context, ports(), connection) : connection.to;
  if (typeof to !== 'string') return { leg: to };

  const resolved = targetOf(directory, senders, to, connection.toName ?? connection.to);
  const sender = await routedSender(context, senders, resolved);
  const { network = sender.network } = resolved;
  const fix = network === sender.network ? undefined : attachFix(context, sender, network);
  const target = { ...resolved, sender, isVacant: connection.isVacant, attachFix: fix };
  const ends = { from: sourceOf(target), to: target.ip };
  const packet = { ...connection, ...ends };

  const sent = await send(context, directory, target, packet);
  const result = withRights(context, target, await withPublishedPort(context, directory, sent, packet));
  const traced = { ...ends, ...through(context, directory, target.sender, result) };
  if (traced.leg.outcome !== 'to-host') return traced;

  const { swim, endpoints } = context;
  const isGateway = isHostGateway(context, ends.to);
  const hasResolver = endpoints.list().some((each) => each.hasGatewayDns && each.ips.includes(ends.from));
  if (isGateway && hasResolver && connection.port === DNS_PORT)
    return withFirewall({ ...traced, stack: { isLocal: true } }, () => crossings.toResolver(packet));

  const isLocal = isGateway || ownIps(swim).includes(ends.to);
  const source = isLocal || !target.sender.network.masquerade ? ends.from : masqueradedAs(swim, ends.to);
  const leaving = { ...traced, stack: { isLocal, source } };
  // The way to an address of this host depends on the port, which `fromHostPort` looks up.
  return isLocal ? leaving : withFirewall(leaving, () => crossings.outbound(packet, source));
}

/** A packet between two networks needs the receiver's network on this host, and its reply the sender's. */
function withRights(context: HopContext, { sender, network }: Target, result: HopResult): HopResult {
  if (network === undefined || network === sender.network) return result;
  const { self: host, state } = context;
  const { to = host, cause, reason } = result.leg;
  const isRouted = result.next?.vni === network.vni;

  const here = causes.notGranted(state.rights, host, network.name);
  if (here !== undefined && (cause !== undefined || isRouted))
    return dropped({ host, network: sender.network.name }, here, reason);
  if (!isRouted) return result;

  const there = causes.notGranted(state.rights, to, sender.network.name, ', so no reply returns');
  return there === undefined ? result : { leg: { ...result.leg, ...there } };
}

async function send(
  context: HopContext,
  directory: Directory,
  target: Target,
  connection: Connection,
): Promise<HopResult> {
  const { sender, ip } = target;
  const location = { host: context.self, network: sender.network.name };
  const port = sender.isLost ? undefined : directory.portOf(sender);
  if (port === undefined) return dropped(location, lost(sender));
  const { routerMac } = context.dataplane.hostLink;

  const hop = nextHop(context, directory, target);
  // The virtual IP of a Swarm service is inside the subnet and is known only to the packet core, so try the
  // router.
  const mayBeVirtual =
    typeof hop !== 'number' &&
    hop.cause === 'unknown-address' &&
    hasAddress(sender.network, ip) &&
    ofFamily(sender.network.hostGateways, ip) !== undefined;
  if (typeof hop !== 'number' && !mayBeVirtual) return dropped(location, hop);

  const toMac = typeof hop === 'number' ? hop : routerMac;
  const outcome = dryRun(context).fromPort(port, probeFrame({ ...connection, fromMac: sender.mac, toMac }));
  if (typeof hop !== 'number' && outcome.reason === 'not-routed') return dropped(location, hop);

  const isPing = connection.protocol === 'icmp' && toMac === routerMac;
  const result = await outcomeOf(context, directory, target, { port, isPing }, outcome);
  const judged = withPolicy(context, result, outcome.verdicts, target.label);

  const mayReturn = context.hasHairpin && judged.leg.outcome === 'to-host' && judged.leg.cause === undefined;
  return mayReturn ? afterDnat(context, directory, sender, connection, judged) : judged;
}

/** Continues the hop `toHost` if this host's kernel sends the packet back into the sender's network. */
async function afterDnat(
  context: HopContext,
  directory: Directory,
  sender: Endpoint,
  connection: Connection,
  toHost: HopResult,
): Promise<HopResult> {
  const translated = await translationOf(connection);
  if (translated === undefined) return { leg: { ...toHost.leg, detail: NOT_TRANSLATED_YET } };
  if (!hasAddress(sender.network, translated.to)) return toHost;

  const { port, hostMac: fromMac, routerMac: toMac } = context.dataplane.hostLink;
  const outcome = dryRun(context).fromPort(port, probeFrame({ ...translated, fromMac, toMac }));

  const backend = { sender, ip: translated.to, label: translated.to, network: sender.network };
  const result = await outcomeOf(context, directory, backend, { port, isPing: false }, outcome);
  const checked = withFirewall(withPolicy(context, result, outcome.verdicts), () =>
    crossings.inbound(connection, translated),
  );
  return withTranslation(checked, connection, translated);
}

/**
 * Describes what the core did with a container's packet. `isPing` is true for an echo request to the
 * router's MAC.
 */
async function outcomeOf(
  context: HopContext,
  directory: Directory,
  target: Target,
  { port, isPing }: { port: number; isPing: boolean },
  outcome: DryRunOutcome,
): Promise<HopResult> {
  const { sender, ip } = target;
  const location = { host: context.self, network: sender.network.name };

  const isAnswered = outcome.written.some((out) => out.port === port && macAt(out.frame) === sender.mac);
  if (outcome.reason !== undefined) {
    const { leg } = dropped(location, whyDropped(context, directory, target, outcome.reason), outcome.reason);
    return { leg: isAnswered ? { ...leg, outcome: 'refused' } : leg };
  }

  if (outcome.written.some((out) => out.port === context.dataplane.hostLink.port))
    return { leg: { ...location, outcome: 'to-host', ...whyHostCannotDeliver(target) } };

  if (isPing && isAnswered) {
    const isGateway = sender.network.hostGateways.includes(ip);
    const detail = 'overlayd answers the ping itself. Give --port to follow a connection.';
    return {
      leg: { ...location, outcome: 'delivered', to: isGateway ? 'the gateway' : target.label, detail },
    };
  }

  const outbound = outcome.sent.find(({ frame }) => macAt(frame) === context.dataplane.hostLink.routerMac);
  const route = outbound && egressRouteOf(context, sender.network, ip);
  if (outbound !== undefined && route !== undefined)
    return route.host === undefined
      ? dropped(location, whyNoEgressHost(context, sender.network, route))
      : sentToHost(context, location, directory, outbound, route.host);

  const networks = [sender.network, target.network ?? sender.network];
  const result = await forwarded(context, location, directory, networks, ip, outcome);
  const service = directory.serviceAt(ip, sender.network);
  const isPreferring = service !== undefined && prefersSameHost(service.backends);
  return isPreferring ? withPreference(result, `Service "${service.name}"`) : result;
}

/**
 * Returns the destination MAC that the container would resolve, or the cause if address resolution would
 * fail.
 */
function nextHop(context: HopContext, directory: Directory, target: Target): number | Cause {
  const { view, dataplane, hasHostLink } = context;
  const { sender, ip } = target;
  const { network } = sender;
  const { routerMac } = dataplane.hostLink;

  const destination = directory.find(ip).find((each) => each.network === target.network);
  if (destination?.isLost === true) return whyIsolated(target) ?? lost(destination);

  if (directory.serviceAt(ip, network) !== undefined) return routerMac;
  if (target.isService === true || (isNeverRouted(ip) && !hasAddress(network, ip)))
    return whyIsolated(target) ?? causes.unknownAddress(ip, network);

  if (network.hostGateways.includes(ip)) return routerMac;
  if (hasAddress(network, ip))
    return view.ipOwner(network.vni, ip)?.mac ?? causes.unknownAddress(ip, network);
  if (ofFamily(network.hostGateways, ip) !== undefined) return routerMac;

  const gateway = network.internal ? undefined : ofFamily(network.gateways, ip);
  const userRouter = gateway === undefined ? undefined : view.ipOwner(network.vni, gateway);
  return userRouter?.mac ?? whyIsolated(target) ?? causes.noGateway(network, ip, gateway, hasHostLink);
}

function whyDropped(context: HopContext, directory: Directory, target: Target, reason: DropReason): Cause {
  const { sender, ip } = target;
  const { network } = sender;

  const isOutbound = target.network === undefined && isUnicast(ip) && network.outbound.includes(ipFamily(ip));
  const route = isOutbound ? egressRouteOf(context, network, ip) : undefined;
  if (route !== undefined && ['not-routed', 'no-peer'].includes(reason))
    return whyNoEgressHost(context, network, route);
  if (reason === 'not-routed') return whyNotRouted(target);

  const service = reason === 'no-member' ? directory.serviceAt(ip, network) : undefined;
  return service === undefined
    ? causes.ofDropReason(reason, network)
    : causes.noBackend(directory.reachedBy(sender, service));
}
