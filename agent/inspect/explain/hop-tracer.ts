/**
 * Traces one hop of a packet's path: what this host would do with the packet. The real packet core makes the
 * decision, on a copy of its tables. This file builds the test packet and translates the core's verdict into
 * a cause.
 */
import { DNS_PORT } from '../../../proto/names/message.ts';
import { prefersSameHost } from '../../../proto/services/preference.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import type { Dataplane, DryRun, DryRunOutcome, SentFrame } from '../../datapath/dataplane/dataplane.ts';
import type { InterfaceWatch, Trouble } from '../../datapath/repair/interface-watch.ts';
import { formatHostPort, ipFamily, ipKind } from '../../platform/config/address.ts';
import { readMac } from '../../platform/io/mac.ts';
import type { PeerLinks } from '../../cluster/peers/links.ts';
import type { PortsFeature } from '../../overlay/ports/feature.ts';
import type { PortConnection } from '../../overlay/ports/port-path.ts';
import { attachFix } from './attach-fix.ts';
import type { AttachOptions } from './attach-fix.ts';
import * as causes from './causes.ts';
import * as crossings from './crossings.ts';
import { Directory, labelOf } from './directory.ts';
import type { DirectoryOptions, Endpoint } from './directory.ts';
import {
  egressPending,
  egressRouteOf,
  routedSender,
  whyClosed,
  whyNoEgressHost,
  whyNotForwarded,
} from './egress.ts';
import type { EgressOptions } from './egress.ts';
import { withFirewall } from './firewall.ts';
import { NOT_TRANSLATED_YET, translationOf, withRemark, withTranslation } from './hairpin.ts';
import { behindNat, masqueradedAs, ownIps } from './hosts.ts';
import { hasAddress, isVirtualIp, ofFamily } from './networks.ts';
import type { ExplainNetwork } from './networks.ts';
import type { Paths } from './paths.ts';
import { lookUp, withPolicy } from './policy.ts';
import type { PolicyOptions } from './policy.ts';
import { withPreference } from './preference.ts';
import { probeFrame, readProbe } from './probe-packet.ts';
import { TEXT_MAX } from './schemas.ts';
import type { HopResult, Arrival, Cause, Connection, Leg } from './schemas.ts';
import {
  isUnicast,
  lacksFamily,
  notFound,
  whyIsolated,
  sourceOf,
  targetOf,
  whyHostCannotDeliver,
  whyNotRouted,
} from './target.ts';
import type { Target } from './target.ts';
import { portRemark, withPublishedPort } from './wrong-port.ts';
import type { PortOptions } from './wrong-port.ts';

export interface HopTracerOptions
  extends DirectoryOptions, PolicyOptions, EgressOptions, AttachOptions, Pick<PortOptions, 'namespaces'> {
  readonly hasHostLink: boolean;
  readonly hasHairpin: boolean;
  readonly interfaces: Pick<InterfaceWatch, 'troubles'>;
  readonly dataplane: Pick<Dataplane, 'fdb' | 'taps' | 'dryRun' | 'hostLink'>;
  readonly view: Pick<
    ForwardingView,
    'endpoints' | 'winners' | 'named' | 'ipOwner' | 'endpointWith' | 'vtep'
  >;
  readonly swim: Pick<SwimNode, 'self' | 'members'>;
  readonly ports: Pick<
    PortsFeature,
    | 'pathOf'
    | 'meshNetworkOf'
    | 'meshMappingsOf'
    | 'prefersSameHost'
    | 'shownBackendOf'
    | 'whyMeshPortIsClosed'
  >;
  readonly links: Pick<PeerLinks, 'sessions' | 'relays'>;
}

type HopLocation = Pick<Leg, 'host' | 'network'>;

/** The drop reasons of a host that is no router for the frame's network. */
const UNROUTED = new Set(['unknown-vni', 'no-destination', 'not-routed']);

export class HopTracer {
  readonly #options: HopTracerOptions;
  readonly #paths: Paths;

  constructor(options: HopTracerOptions, paths: Paths) {
    this.#options = options;
    this.#paths = paths;
  }

  /**
   * Traces a packet that a container on this host sends. Throws OverlaydError if the source or destination is
   * unknown.
   */
  async fromContainer(connection: Connection): Promise<HopResult> {
    const directory = new Directory(this.#options);
    const senders = directory.find(connection.from).filter(({ host }) => host === this.#options.self);
    if (senders.length === 0) throw notFound('container', connection.from);

    const ports = (): number[] => senders.flatMap((sender) => directory.portOf(sender) ?? []);
    const to = connection.isDnsName === true ? lookUp(this.#options, ports(), connection) : connection.to;
    if (typeof to !== 'string') return { leg: to };

    const resolved = targetOf(directory, senders, to, connection.toName ?? connection.to);
    const sender = await routedSender(this.#options, senders, resolved);
    const { network = sender.network } = resolved;
    const fix = network === sender.network ? undefined : attachFix(this.#options, sender, network);
    const target = { ...resolved, sender, isVacant: connection.isVacant, attachFix: fix };
    const ends = { from: sourceOf(target), to: target.ip };
    const packet = { ...connection, ...ends };

    const sent = await this.#send(directory, target, packet);
    const result = this.#withRights(target, await withPublishedPort(this.#options, directory, sent, packet));
    const traced = { ...ends, ...this.#through(directory, target.sender, result) };
    if (traced.leg.outcome !== 'to-host') return traced;

    const { swim, endpoints } = this.#options;
    const isGateway = this.#isGateway(ends.to);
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
  #withRights({ sender, network }: Target, result: HopResult): HopResult {
    if (network === undefined || network === sender.network) return result;
    const { self: host, state } = this.#options;
    const { to = host, cause, reason } = result.leg;
    const isRouted = result.next?.vni === network.vni;

    const here = causes.notGranted(state.rights, host, network.name);
    if (here !== undefined && (cause !== undefined || isRouted))
      return dropped({ host, network: sender.network.name }, here, reason);
    if (!isRouted) return result;

    const there = causes.notGranted(state.rights, to, sender.network.name, ', so no reply returns');
    return there === undefined ? result : { leg: { ...result.leg, ...there } };
  }

  /**
   * Traces a packet that this host's kernel receives for its own address. The outcome is `to-host` if no
   * container publishes the port.
   */
  async fromHostPort({ from, to: given, protocol, port }: Connection): Promise<HopResult> {
    const { self: host, swim, ports, networks } = this.#options;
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
    const path = ports.pathOf(arriving, this.#isGateway(to));
    if (path === undefined) {
      const closed = ports.whyMeshPortIsClosed(arriving);
      const remark = closed && {
        detail: `Mesh port ${port}/${protocol} is not open on ${host}: ${closed.why}.`,
        fix: `On ${host}: ${closed.fix}`,
      };
      return toSocket(remark);
    }

    const { connection, isMesh, proxy } = path;
    if (proxy === 'denies') {
      const [receiver = { name: '', ips: [connection.to] }] = new Directory(this.#options).find(
        connection.to,
      );
      const cause = causes.proxyDenies(from, labelOf(receiver), connection);
      return { from, to, leg: { host, outcome: protocol === 'tcp' ? 'refused' : 'dropped', ...cause } };
    }

    const result = isMesh ? await this.#toMeshPort(connection) : await this.#fromHostLink(connection);
    const backend = isMesh ? 'a backend of that mesh port' : formatHostPort(connection.to, connection.port);
    const remark = `${host} ${proxy === undefined ? 'forwards' : 'proxies'} port ${port} to ${backend}, with the source ${connection.from}.`;
    const shown = isMesh ? ports.shownBackendOf(connection) : undefined;
    const checked = withFirewall(result, () => {
      if (proxy === undefined) return crossings.inbound(arriving, connection, shown);
      const toProxy = crossings.toProxy(arriving, networks());
      return toProxy.length === 0 ? [] : [...toProxy, ...crossings.inbound(connection, connection, shown)];
    });
    return { ...withRemark(checked, remark), from, to };
  }

  async #toMeshPort(connection: PortConnection): Promise<HopResult> {
    const { self: host, dataplane, ports } = this.#options;
    const directory = new Directory(this.#options);
    const network = directory.networks.find(({ name }) => name === ports.meshNetworkOf(connection));
    if (network === undefined) return dropped({ host }, causes.ofDropReason('no-member'), 'no-member');
    const location = { host, network: network.name };

    const { port, hostMac: fromMac, routerMac: toMac } = dataplane.hostLink;
    const outcome = this.#dryRun().fromPort(port, probeFrame({ ...connection, fromMac, toMac }));
    const result =
      outcome.reason === undefined
        ? await this.#forwarded(location, directory, [network], connection.to, outcome)
        : dropped(location, causes.ofDropReason(outcome.reason, network), outcome.reason);
    const judged = withPolicy(this.#options, result, outcome.verdicts);
    return ports.prefersSameHost(connection) ? withPreference(judged, 'The mesh port') : judged;
  }

  #isGateway(ip: string): boolean {
    return this.#options.networks().some(({ hostGateways }) => hostGateways.includes(ip));
  }

  /** Traces a packet that arrives from another host. */
  async fromPeer({ from, vni, isSealed, frame: hex }: Arrival): Promise<HopResult> {
    const { self, view, dataplane, state } = this.#options;
    const directory = new Directory(this.#options);
    const vtep = view.vtep(from);
    const network = directory.networks.find((each) => each.vni === vni && each.index !== undefined);
    const location = { host: self, ...(network !== undefined && { network: network.name }) };

    const frame = Buffer.from(hex, 'hex');
    const receiver = directory.withMac(vni, macAt(frame));
    if (receiver?.isLost === true) return dropped(location, lost(receiver));
    if (isSealed && !state.rights.mayUseVni(from, vni)) {
      const cause = network && causes.notGranted(state.rights, from, network.name);
      return dropped(location, cause ?? causes.ofDropReason('not-granted'), 'not-granted');
    }
    if (isSealed && !this.#hasSession(from)) return dropped(location, this.#noSession(from), 'no-session');

    const sent = { ip: vtep?.ip ?? '0.0.0.0', vni, frame };
    const outcome = this.#dryRun().fromPeer(sent, vtep?.peer ?? 0, isSealed);
    const { reason } = outcome;
    if (macAt(frame) === dataplane.hostLink.routerMac && (reason === undefined || UNROUTED.has(reason)))
      return this.#asEgressHost(location, network, frame, outcome);

    const judged = (result: HopResult): Promise<HopResult> =>
      withPublishedPort(
        this.#options,
        directory,
        withPolicy(this.#options, result, outcome.verdicts),
        connectionIn(frame),
      );
    const outdated = {
      cause: 'unknown-address',
      detail: `The container is not on this host. The records of ${from} are outdated.`,
    };
    if (reason !== undefined) {
      const cause = reason === 'no-destination' ? outdated : causes.droppedOnArrival(reason, from);
      return judged(dropped(location, cause, reason));
    }

    return receiver?.host === self
      ? judged(this.#through(directory, receiver, await this.#delivered(location, receiver, frame)))
      : dropped(location, outdated);
  }

  #asEgressHost(
    location: HopLocation,
    network: ExplainNetwork | undefined,
    frame: Uint8Array,
    { reason, written }: DryRunOutcome,
  ): HopResult {
    const { self, swim, dataplane, hasHostLink } = this.#options;
    const packet = connectionIn(frame);
    const { from, to } = packet;
    const stop = (cause: Cause): HopResult => dropped(location, cause, reason);
    if (network === undefined) return stop(egressPending(`${self} does not serve the network yet.`));
    if (!hasHostLink)
      return stop({ ...causes.noGateway(network, to, undefined, false), cause: 'no-outbound-access' });

    const passed = written.find(({ port }) => port === dataplane.hostLink.port)?.frame;
    if (passed === undefined) return stop(causes.noOutboundAccess(network, to));
    // With any other source MAC, the firewall accepts only replies.
    if (macAt(passed.subarray(6)) !== dataplane.hostLink.routerMac)
      return stop(whyClosed(this.#options, network, to));

    const isLocal = ownIps(swim).includes(to);
    const source = isLocal ? from : masqueradedAs(swim, to);
    const cause = isLocal ? undefined : whyNotForwarded(self, network, to);
    const detail = `${self} is the egress host, and the packet has the source ${source} there.`;
    const leg: Leg = { ...location, outcome: 'to-host', detail, ...cause };
    const result = { to, leg, stack: { isLocal, source } };
    return isLocal ? result : withFirewall(result, () => crossings.outbound(packet, source));
  }

  /** Traces a packet from this host or an outside address to a container's own port, published or not. */
  async toContainer(connection: Connection): Promise<HopResult> {
    const hop = await this.#fromHostLink(connection);
    const packet = { ...connection, to: hop.to ?? connection.to };
    const result = await withPublishedPort(this.#options, new Directory(this.#options), hop, packet);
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
  async #fromHostLink(connection: Connection): Promise<HopResult> {
    const { self, dataplane, hasHostLink } = this.#options;
    const directory = new Directory(this.#options);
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
    const { reason, verdicts } = this.#dryRun().fromPort(port, frame);
    if (!hasHostLink || reason === 'not-routed' || reason === 'no-port')
      return { ...ends, ...dropped(location, causes.noInboundAccess(network, to)) };
    const result =
      reason === undefined
        ? this.#through(directory, receiver, await this.#delivered(location, receiver, frame))
        : dropped(location, causes.ofDropReason(reason, network), reason);
    return { ...ends, ...withPolicy(this.#options, result, verdicts) };
  }

  async #send(directory: Directory, target: Target, connection: Connection): Promise<HopResult> {
    const { sender, ip } = target;
    const location = { host: this.#options.self, network: sender.network.name };
    const port = sender.isLost ? undefined : directory.portOf(sender);
    if (port === undefined) return dropped(location, lost(sender));
    const { routerMac } = this.#options.dataplane.hostLink;

    const hop = this.#nextHop(directory, target);
    // The virtual IP of a Swarm service is inside the subnet and is known only to the packet core, so try the
    // router.
    const mayBeVirtual =
      typeof hop !== 'number' &&
      hop.cause === 'unknown-address' &&
      hasAddress(sender.network, ip) &&
      ofFamily(sender.network.hostGateways, ip) !== undefined;
    if (typeof hop !== 'number' && !mayBeVirtual) return dropped(location, hop);

    const toMac = typeof hop === 'number' ? hop : routerMac;
    const outcome = this.#dryRun().fromPort(port, probeFrame({ ...connection, fromMac: sender.mac, toMac }));
    if (typeof hop !== 'number' && outcome.reason === 'not-routed') return dropped(location, hop);

    const isPing = connection.protocol === 'icmp' && toMac === routerMac;
    const result = await this.#outcomeOf(directory, target, { port, isPing }, outcome);
    const judged = withPolicy(this.#options, result, outcome.verdicts, target.label);

    const mayReturn =
      this.#options.hasHairpin && judged.leg.outcome === 'to-host' && judged.leg.cause === undefined;
    return mayReturn ? this.#afterDnat(directory, sender, connection, judged) : judged;
  }

  /** Continues the hop `toHost` if this host's kernel sends the packet back into the sender's network. */
  async #afterDnat(
    directory: Directory,
    sender: Endpoint,
    connection: Connection,
    toHost: HopResult,
  ): Promise<HopResult> {
    const translated = await translationOf(connection);
    if (translated === undefined) return { leg: { ...toHost.leg, detail: NOT_TRANSLATED_YET } };
    if (!hasAddress(sender.network, translated.to)) return toHost;

    const { port, hostMac: fromMac, routerMac: toMac } = this.#options.dataplane.hostLink;
    const outcome = this.#dryRun().fromPort(port, probeFrame({ ...translated, fromMac, toMac }));

    const backend = { sender, ip: translated.to, label: translated.to, network: sender.network };
    const result = await this.#outcomeOf(directory, backend, { port, isPing: false }, outcome);
    const checked = withFirewall(withPolicy(this.#options, result, outcome.verdicts), () =>
      crossings.inbound(connection, translated),
    );
    return withTranslation(checked, connection, translated);
  }

  /**
   * Describes what the core did with a container's packet. `isPing` is true for an echo request to the
   * router's MAC.
   */
  async #outcomeOf(
    directory: Directory,
    target: Target,
    { port, isPing }: { port: number; isPing: boolean },
    outcome: DryRunOutcome,
  ): Promise<HopResult> {
    const { sender, ip } = target;
    const location = { host: this.#options.self, network: sender.network.name };

    const isAnswered = outcome.written.some((out) => out.port === port && macAt(out.frame) === sender.mac);
    if (outcome.reason !== undefined) {
      const { leg } = dropped(location, this.#whyDropped(directory, target, outcome.reason), outcome.reason);
      return { leg: isAnswered ? { ...leg, outcome: 'refused' } : leg };
    }

    if (outcome.written.some((out) => out.port === this.#options.dataplane.hostLink.port))
      return { leg: { ...location, outcome: 'to-host', ...whyHostCannotDeliver(target) } };

    if (isPing && isAnswered) {
      const isGateway = sender.network.hostGateways.includes(ip);
      const detail = 'overlayd answers the ping itself. Give --port to follow a connection.';
      return {
        leg: { ...location, outcome: 'delivered', to: isGateway ? 'the gateway' : target.label, detail },
      };
    }

    const outbound = outcome.sent.find(
      ({ frame }) => macAt(frame) === this.#options.dataplane.hostLink.routerMac,
    );
    const route = outbound && egressRouteOf(this.#options, sender.network, ip);
    if (outbound !== undefined && route !== undefined)
      return route.host === undefined
        ? dropped(location, whyNoEgressHost(this.#options, sender.network, route))
        : this.#sent(location, directory, outbound, route.host);

    const networks = [sender.network, target.network ?? sender.network];
    const result = await this.#forwarded(location, directory, networks, ip, outcome);
    const service = isVirtualIp(ip) ? directory.serviceAt(ip, sender.network) : undefined;
    const isPreferring = service !== undefined && prefersSameHost(service.backends);
    return isPreferring ? withPreference(result, `Service "${service.name}"`) : result;
  }

  /**
   * Returns the destination MAC that the container would resolve, or the cause if address resolution would
   * fail.
   */
  #nextHop(directory: Directory, target: Target): number | Cause {
    const { view, dataplane, hasHostLink } = this.#options;
    const { sender, ip } = target;
    const { network } = sender;
    const { routerMac } = dataplane.hostLink;

    const destination = directory.find(ip).find((each) => each.network === target.network);
    if (destination?.isLost === true) return whyIsolated(target) ?? lost(destination);

    if (isVirtualIp(ip) && !hasAddress(network, ip)) {
      if (directory.serviceAt(ip, network) !== undefined) return routerMac;
      return whyIsolated(target) ?? causes.unknownAddress(ip, network);
    }

    if (network.hostGateways.includes(ip)) return routerMac;
    if (hasAddress(network, ip))
      return view.ipOwner(network.vni, ip)?.mac ?? causes.unknownAddress(ip, network);
    if (ofFamily(network.hostGateways, ip) !== undefined) return routerMac;

    const gateway = network.internal ? undefined : ofFamily(network.gateways, ip);
    const userRouter = gateway === undefined ? undefined : view.ipOwner(network.vni, gateway);
    return userRouter?.mac ?? whyIsolated(target) ?? causes.noGateway(network, ip, gateway, hasHostLink);
  }

  #whyDropped(directory: Directory, target: Target, reason: string): Cause {
    const { sender, ip } = target;
    const { network } = sender;

    const isOutbound =
      target.network === undefined && isUnicast(ip) && network.outbound.includes(ipFamily(ip));
    const route = isOutbound ? egressRouteOf(this.#options, network, ip) : undefined;
    if (route !== undefined && ['not-routed', 'no-peer'].includes(reason))
      return whyNoEgressHost(this.#options, network, route);
    if (reason === 'not-routed') return whyNotRouted(target);

    const service = reason === 'no-member' ? directory.serviceAt(ip, network) : undefined;
    return service === undefined ? causes.ofDropReason(reason, network) : causes.noBackend(service);
  }

  /**
   * Describes a frame that the core forwarded. A frame for a silent container is flooded, so the recipient is
   * determined from the destination MAC rather than from the output ports.
   */
  async #forwarded(
    location: HopLocation,
    directory: Directory,
    networks: readonly ExplainNetwork[],
    ip: string,
    { sent, written }: DryRunOutcome,
  ): Promise<HopResult> {
    for (const { frame } of written) {
      const receiver = networks.map(({ vni }) => directory.withMac(vni, macAt(frame))).find(Boolean);
      if (receiver?.host !== location.host) continue;
      return receiver.isLost
        ? dropped(location, lost(receiver))
        : this.#through(directory, receiver, await this.#delivered(location, receiver, frame));
    }

    const [first] = sent;
    if (first === undefined) return dropped(location, causes.unknownAddress(ip, networks.at(-1)!));
    return this.#sent(location, directory, first);
  }

  async #sent(
    location: HopLocation,
    directory: Directory,
    { ip, vni, frame }: SentFrame,
    to = directory.withMac(vni, macAt(frame))?.host ?? ip,
  ): Promise<HopResult> {
    const relay = this.#options.links.relays.relayOf(to);
    const encrypted = directory.networks.some(
      (network) => network.vni === vni && network.index !== undefined && network.encrypted,
    );
    const cause = this.#paths.down(to) ?? (await this.#paths.blocked(to));
    if (encrypted && !this.#hasSession(to))
      return dropped(location, cause ?? this.#noSession(to), 'no-session');

    const leg: Leg = {
      ...location,
      outcome: 'sent',
      to,
      ...(relay !== undefined && { relay }),
      encrypted,
      ...cause,
    };
    const next = { from: location.host, vni, isSealed: encrypted, frame: Buffer.from(frame).toString('hex') };
    return cause === undefined ? { leg, next } : { leg };
  }

  /**
   * Adds what the kernel does to the packet at the interfaces of a container on this host, which the core
   * cannot know.
   */
  #through(directory: Directory, endpoint: Endpoint, result: HopResult): HopResult {
    const port = endpoint.isLost ? undefined : directory.portOf(endpoint);
    return port === undefined
      ? result
      : withInterfaceTroubles(result, this.#options.interfaces.troubles(port));
  }

  async #delivered(location: HopLocation, receiver: Endpoint, frame: Uint8Array): Promise<HopResult> {
    const leg: Leg = { ...location, outcome: 'delivered', to: labelOf(receiver) };
    const { to: ip, transport } = readProbe(frame);
    if (!receiver.ips.includes(ip))
      return {
        leg: {
          ...leg,
          detail: 'That container is the gateway of the network, and decides what happens next.',
        },
      };

    if (transport === undefined) return { leg };
    return { leg: { ...leg, ...(await portRemark(this.#options, receiver, { ip, ...transport })) } };
  }

  /**
   * Creates a copy of the packet core that has a session with every host, so that it always shows where a
   * packet would go. The real sessions are checked separately.
   */
  #dryRun(): DryRun {
    const { dataplane, view, swim, networks } = this.#options;
    const hosts = new Set(swim.members().map(({ name }) => name));
    for (const { vni, encrypted } of networks())
      if (encrypted) for (const { owner } of view.endpoints(vni)) hosts.add(owner);

    const peers = new Set([...hosts].flatMap((host) => view.vtep(host)?.peer ?? []));
    return dataplane.dryRun([...peers]);
  }

  #hasSession(host: string): boolean {
    return this.#options.links.sessions().some(({ peer, ageMs }) => peer === host && ageMs !== undefined);
  }

  #noSession(host: string): Cause {
    const error = this.#options.links.sessions().find(({ peer }) => peer === host)?.lastError;
    return causes.noSession(host, error, this.#paths.isAcrossRouter(host));
  }
}

function dropped(location: HopLocation, cause: Cause, reason?: string): HopResult {
  return { leg: { ...location, outcome: 'dropped', ...(reason !== undefined && { reason }), ...cause } };
}

function lost(endpoint: Endpoint): Cause {
  return causes.interfaceLost(labelOf(endpoint), endpoint.network.name, endpoint.name);
}

function connectionIn(frame: Uint8Array): Connection {
  const { from, to, transport } = readProbe(frame);
  return { from, to, protocol: 'icmp', port: 0, ...transport };
}

/** Reads the destination MAC of an Ethernet frame. */
function macAt(frame: Uint8Array): number {
  return frame.length < 6 ? 0 : readMac(new DataView(frame.buffer, frame.byteOffset, frame.length), 0);
}

// Adds the state of a container's interfaces in the kernel to the result of a hop.

const FIX = 'Run "overlayd doctor" on that host, and follow its finding about this interface.';

/**
 * overlayd cannot know what another program's filter does with the packet, so such a filter is only a remark.
 */
function withInterfaceTroubles(result: HopResult, troubles: readonly Trouble[]): HopResult {
  const { leg } = result;
  if (leg.cause !== undefined) return result;

  const broken = troubles.find(({ isCutOff }) => isCutOff);
  if (broken !== undefined) {
    const { host, network } = leg;
    const detail = `The interface ${broken.name} was changed, and cannot be repaired: ${broken.failure?.message}.`;
    const cause = { cause: 'interface-broken', detail: detail.slice(0, TEXT_MAX), fix: FIX };
    return { leg: { host, ...(network !== undefined && { network }), outcome: 'dropped', ...cause } };
  }

  const preceded = troubles.find(({ lacksFallback }) => lacksFallback) ?? troubles[0];
  const filter = preceded?.foreign[0];
  if (preceded === undefined || filter === undefined) return result;

  const effect = preceded.lacksFallback
    ? 'The packet is lost if it accepts or drops it'
    : 'It may drop the packet';
  const remark = `On ${preceded.name}, ${filter.label} of another program runs first. ${effect}.`;
  const detail = [leg.detail ?? [], remark].flat().join(' ').slice(0, TEXT_MAX);
  return { ...result, leg: { ...leg, detail } };
}
