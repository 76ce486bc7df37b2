/** Traces the hop of a packet from this host's kernel or an outside client, to a port or a container. */
import { formatHostPort, ipKind } from '../../../platform/config/address.ts';
import type { PortConnection } from '../../../overlay/ports/port-path.ts';
import * as causes from '../causes.ts';
import * as crossings from '../crossings.ts';
import { Directory, labelOf } from '../directory.ts';
import { withFirewall } from '../firewall.ts';
import { withRemark } from '../hairpin.ts';
import { behindNat, ownIps } from '../hosts.ts';
import { ofFamily } from '../networks.ts';
import { withPolicy } from '../policy.ts';
import { withPreference } from '../preference.ts';
import { probeFrame } from '../probe-packet.ts';
import type { HopResult, Connection, Leg } from '../schemas.ts';
import { lacksFamily, notFound } from '../target.ts';
import { withPublishedPort } from '../wrong-port.ts';
import { delivered, forwarded } from './delivery.ts';
import { dropped, dryRun, isHostGateway, lost } from './hop.ts';
import type { HopContext } from './hop.ts';
import { through } from './interface-troubles.ts';

/**
 * Traces a packet that this host's kernel receives for its own address. The outcome is `to-host` if no
 * container publishes the port.
 */
export async function fromHostPort(
  context: HopContext,
  { from, to: given, protocol, port }: Connection,
): Promise<HopResult> {
  const { self: host, swim, ports, networks } = context;
  // A host's name stands for one address, which the client may be unable to use.
  const to = ipKind(from) === 'loopback' ? from : ofFamily([given, ...ownIps(swim)], from);
  if (to === undefined) throw lacksFamily({ name: host, ips: [] }, from);

  const ends = { from, to: behindNat(swim, to) };
  const toSocket = (remark?: Pick<Leg, 'detail' | 'fix'>): HopResult => {
    const result: HopResult = { from, to, leg: { host, outcome: 'to-host', ...remark } };
    // An open firewall would not help a mesh port that is closed.
    if (remark !== undefined) return result;
    return withFirewall(result, () => crossings.toSocket({ ...ends, protocol, port }, networks()));
  };
  if (protocol === 'icmp') return toSocket();

  const arriving = { ...ends, protocol, port };
  const path = ports.pathOf(arriving, isHostGateway(context, to));
  if (path === undefined) {
    const closed = ports.whyMeshPortIsClosed(arriving);
    const remark = closed && {
      detail: `Mesh port ${port}/${protocol} is not open on ${host}: ${closed.why}.`,
      fix: `On ${host}: ${closed.fix}`,
    };
    return toSocket(remark);
  }

  const { connection, isMesh, proxy, proxySource = connection.from } = path;
  if (proxy === 'denies') {
    const [receiver = { name: '', ips: [connection.to] }] = new Directory(context).find(connection.to);
    const cause = causes.proxyDenies(from, labelOf(receiver), connection);
    return { from, to, leg: { host, outcome: protocol === 'tcp' ? 'refused' : 'dropped', ...cause } };
  }

  const result = isMesh ? await toMeshPort(context, connection) : await fromHostLink(context, connection);
  const backend = isMesh ? 'a backend of that mesh port' : formatHostPort(connection.to, connection.port);
  const remark = `${host} ${proxy === undefined ? 'forwards' : 'proxies'} port ${port} to ${backend}, with the source ${connection.from}.`;
  const shown = isMesh ? ports.shownBackendOf(connection) : undefined;
  const checked = withFirewall(result, () => {
    if (proxy === undefined) return crossings.inbound(arriving, connection, shown);
    const toProxy = crossings.toProxy(arriving, networks());
    const fromProxy = { ...connection, from: proxySource };
    return toProxy.length === 0 ? [] : [...toProxy, ...crossings.inbound(fromProxy, fromProxy, shown)];
  });
  return { ...withRemark(checked, remark), from, to };
}

async function toMeshPort(context: HopContext, connection: PortConnection): Promise<HopResult> {
  const { self: host, dataplane, ports } = context;
  const directory = new Directory(context);
  const network = directory.networks.find(({ name }) => name === ports.meshNetworkOf(connection));
  if (network === undefined) return dropped({ host }, causes.ofDropReason('no-member'), 'no-member');
  const location = { host, network: network.name };

  const { port, hostMac: fromMac, routerMac: toMac } = dataplane.hostLink;
  const outcome = dryRun(context).fromPort(port, probeFrame({ ...connection, fromMac, toMac }));
  const result =
    outcome.reason === undefined
      ? await forwarded(context, location, directory, [network], connection.to, outcome)
      : dropped(location, causes.ofDropReason(outcome.reason, network), outcome.reason);
  const judged = withPolicy(context, result, outcome.verdicts);
  return ports.prefersSameHost(connection) ? withPreference(judged, 'The mesh port') : judged;
}

/** Traces a packet from this host or an outside address to a container's own port, published or not. */
export async function toContainer(context: HopContext, connection: Connection): Promise<HopResult> {
  const hop = await fromHostLink(context, connection);
  const packet = { ...connection, to: hop.to ?? connection.to };
  const result = await withPublishedPort(context, new Directory(context), hop, packet);
  if (crossings.isOwnAddress(connection.from))
    return withFirewall(result, () => crossings.inbound(packet, packet));

  const remark =
    'A client outside the cluster needs a published port. To check one, give its host as the destination.';
  return result.leg.cause === undefined ? withRemark(result, remark) : result;
}

/**
 * Traces a packet from an outside address, as the kernel passes it to the host link after the DNAT of a
 * published port.
 */
async function fromHostLink(context: HopContext, connection: Connection): Promise<HopResult> {
  const { self, dataplane, hasHostLink } = context;
  const directory = new Directory(context);
  const receiver = directory.find(connection.to).find(({ host }) => host === self);
  if (receiver === undefined) throw notFound('container', connection.to);
  const to = ofFamily([connection.to, ...receiver.ips], connection.from);
  if (to === undefined) throw lacksFamily(receiver, connection.from);

  const ends = { from: connection.from, to };
  const { network } = receiver;
  const location = { host: self, network: network.name };
  if (receiver.isLost) return { ...ends, ...dropped(location, lost(receiver)) };

  const { port, hostMac: fromMac, routerMac: toMac } = dataplane.hostLink;
  const frame = probeFrame({ ...connection, to, fromMac, toMac });
  const { reason, verdicts } = dryRun(context).fromPort(port, frame);
  if (!hasHostLink || reason === 'not-routed' || reason === 'no-port')
    return { ...ends, ...dropped(location, causes.noInboundAccess(network, to)) };
  const result =
    reason === undefined
      ? through(context, directory, receiver, await delivered(context, location, receiver, frame))
      : dropped(location, causes.ofDropReason(reason, network), reason);
  return { ...ends, ...withPolicy(context, result, verdicts) };
}
