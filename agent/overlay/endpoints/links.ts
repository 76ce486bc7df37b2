/**
 * Connects endpoints to the data path and announces them to the cluster. An endpoint with its own TAP keeps
 * this host attached to its network. An endpoint on a shared TAP is only announced, and only while the host
 * is attached.
 *
 * A TAP is opened before its endpoint is announced, and the endpoint is withdrawn before its TAP is closed.
 */
import type { PortPolicy } from '../../../proto/policy/rows.ts';
import { parseMac } from '../../../proto/state/values/mac.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal, unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Dataplane, PortBinding } from '../../datapath/dataplane/dataplane.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import { repairMessage } from '../../datapath/repair/messages.ts';
import { findHostEnd } from '../../platform/io/tap/endpoint-veth.ts';
import { interfaceIndex } from '../../platform/io/ifreq.ts';
import { namespaceExists } from '../../platform/io/netns.ts';
import type { JoinedNetwork } from '../networks/local/joined.ts';
import type { NetworkUser } from '../networks/local/local-networks.ts';
import type { OpenNetworks } from '../networks/open-networks.ts';
import { announcedRole, nameOf, tapOf } from './endpoint.ts';
import type { Endpoint } from './endpoint.ts';
import { publishedRanges } from './published-ranges.ts';

export interface LinksOptions {
  readonly networks: Pick<OpenNetworks, 'local' | 'joined' | 'ports'>;
  readonly dataplane: Pick<Dataplane, 'events'>;
  readonly reconciler: Pick<Reconciler, 'announce' | 'withdraw' | 'remove' | 'restoreIp'>;
  /** The policy with which an endpoint's port is opened, so that no frame passes before it. */
  readonly portPolicy: (endpoint: Endpoint) => PortPolicy | undefined;
  readonly log: Log;
}

/** An endpoint whose own TAP is open. */
export interface OpenLink {
  readonly endpoint: Endpoint;
  readonly mac: number;
  /** The TAP's port in the data path. */
  readonly port: number;
  readonly network: JoinedNetwork;
}

interface Link {
  endpoint: Endpoint;
  readonly mac: number;
  /** Set while an endpoint with its own TAP keeps the host attached to the network with this index. */
  joined?: { readonly index: number; readonly user: NetworkUser };
  /** Undefined if the TAP was not found, or was deleted. */
  port?: number | undefined;
  /** The VNI in which the endpoint is announced. */
  vni?: number | undefined;
  /** The digest in that announcement. */
  digest?: string | undefined;
  closing?: Promise<void> | undefined;
  /** Resolves when the TAP that remained of a deleted veth pair is gone too. */
  released?: Promise<void>;
  /** True while the deleted TAP of an intact veth pair is being replaced. */
  isReplacing?: boolean;
  isFailureLogged?: boolean;
}

/** The limit of source MACs that are learned on the TAP of one endpoint. */
const MACS_MAX = 16;

export class Links {
  /**
   * Signals a port that was opened or is being closed, or whose endpoint has changed. `onPort` already shows
   * the change.
   */
  readonly portChanged = new Signal<number>();
  readonly #options: LinksOptions;
  readonly #links = new Map<string, Link>();
  readonly #byPort = new Map<number, Link>();
  /** Endpoints of an earlier run whose network is unknown or cannot be joined yet. */
  readonly #waiting = new Set<Link>();
  #isStopped = false;
  readonly stop: Unwatch;

  constructor(options: LinksOptions) {
    this.#options = options;
    const { local, joined } = options.networks;
    options.dataplane.events.watch((event) => {
      if (event.type === 'tap-gone') this.#handleDeletedTap(event.port);
    });
    this.stop = unwatchAll(
      () => void (this.#isStopped = true),
      local.changed.watch(() => this.#restoreWaiting()),
      joined.changed.watch(() => this.#followNetworks()),
    );
  }

  /** Connects the endpoints of an earlier run. Failures are logged, and the endpoints are kept. */
  restore(endpoints: Iterable<Endpoint>): void {
    for (const endpoint of endpoints) {
      const link = this.#add(endpoint);
      if (endpoint.link !== 'shared') this.#waiting.add(link);
    }
    this.#restoreWaiting();
    this.#followNetworks();
  }

  /** Also true while a deleted TAP is being replaced, so that no runtime gives the container up. */
  isOpen(id: string): boolean {
    const link = this.#links.get(id);
    return link?.port !== undefined || link?.isReplacing === true;
  }

  onPort(port: number): OpenLink | undefined {
    const link = this.#byPort.get(port);
    const network = link && this.#networkOf(link);
    return link && network && { endpoint: link.endpoint, mac: link.mac, port, network };
  }

  /** The endpoints whose own TAP is open and that match the filter. */
  listOpen(filter: (endpoint: Endpoint) => boolean = () => true): OpenLink[] {
    return [...this.#byPort].flatMap(([port, { endpoint }]) => (filter(endpoint) && this.onPort(port)) || []);
  }

  /** The connected endpoints that are inside a container, also on a shared TAP. */
  listRunning(): Omit<OpenLink, 'port'>[] {
    return [...this.#links.values()].flatMap((link) => {
      const { endpoint, mac, port } = link;
      const network = endpoint.netns === undefined ? undefined : this.#networkOf(link);
      if (network === undefined) return [];
      const isRunning = endpoint.link === 'shared' ? namespaceExists(endpoint.netns!) : port !== undefined;
      return isRunning ? { endpoint, mac, network } : [];
    });
  }

  /**
   * Opens the endpoint's TAP unless it is open, and announces the endpoint. Throws OverlaydError and then
   * changes nothing.
   */
  open(endpoint: Endpoint): void {
    const known = this.#links.get(endpoint.id);
    const link = known ?? this.#add(endpoint);
    link.endpoint = endpoint;
    const tap = tapOf(endpoint);
    if (tap === undefined) return this.#announce(link);
    try {
      const network = this.#join(link, tap);
      if (link.port === undefined) this.#openTap(link, network, endpoint.netns, known === undefined);
      // A host that removes the network in this moment must know that it is in use.
      this.#options.networks.joined.announce(network.index);
    } catch (error) {
      if (known === undefined) this.#forget(link);
      throw error;
    }
  }

  /**
   * Removes what exists on this host of the endpoint's interface, but keeps the host attached to the network.
   * Rejects with OverlaydError.
   */
  async discardInterface(endpoint: Endpoint): Promise<void> {
    await this.#removeTap(this.#links.get(endpoint.id) ?? this.#add(endpoint), tapOf(endpoint)!);
  }

  /** Applies a changed endpoint to its port and its announcement. Throws OverlaydError. */
  update(endpoint: Endpoint): void {
    const link = this.#links.get(endpoint.id);
    if (link === undefined) return;
    const before = link.endpoint;
    link.endpoint = endpoint;
    const open = link.port === undefined ? undefined : this.onPort(link.port);
    const isSameBinding =
      endpoint.floating === before.floating && endpoint.servicesVni === before.servicesVni;
    if (open !== undefined && !isSameBinding)
      this.#options.networks.ports.bind(open.port, bindingOf(link, open.network));
    if (open !== undefined) this.portChanged.emit(open.port);
    if (link.closing !== undefined) return;
    if (endpoint.workload === undefined) {
      // The runtime no longer lists the container, although it has not removed the endpoint yet.
      if (before.workload !== undefined) this.#withdraw(link, true);
    } else if (
      endpoint.workload !== before.workload ||
      endpoint.isDrained !== before.isDrained ||
      endpoint.published !== before.published ||
      link.digest !== this.#digestOf(link)
    )
      this.#announce(link);
  }

  /**
   * Withdraws an endpoint, and removes its TAP from whichever namespace has it. With `isPresent`, the MAC on
   * a shared TAP stays announced, without names. Rejects with OverlaydError while the TAP is busy; the
   * endpoint is kept then.
   */
  async close(id: string, isPresent = false): Promise<void> {
    const link = this.#links.get(id);
    if (link === undefined) return;
    const tap = tapOf(link.endpoint);
    if (tap !== undefined) {
      link.closing ??= this.#closeTap(link, tap).finally(() => (link.closing = undefined));
      return link.closing;
    }
    this.#forget(link);
    if (isPresent) this.#announce({ ...link, endpoint: { ...link.endpoint, workload: undefined } });
    else this.#withdraw(link, true);
  }

  #add(endpoint: Endpoint): Link {
    const link = { endpoint, mac: parseMac(endpoint.mac) };
    this.#links.set(endpoint.id, link);
    return link;
  }

  #forget(link: Link): void {
    this.#links.delete(link.endpoint.id);
    this.#waiting.delete(link);
    if (link.joined !== undefined) this.#options.networks.local.leave(link.joined.index, link.joined.user);
  }

  #networkOf({ endpoint, joined }: Link): JoinedNetwork | undefined {
    const { networks } = this.#options;
    return joined ? networks.joined.byIndex(joined.index) : networks.local.joinedAs(endpoint.network);
  }

  #join(link: Link, tap: string): JoinedNetwork {
    const { id, network: networkId } = link.endpoint;
    const user: NetworkUser = link.joined?.user ?? {
      tap,
      mac: link.mac,
      name: () => nameOf(link.endpoint),
      disconnect: () => this.close(id),
    };
    const network = this.#options.networks.local.join(networkId, user);
    link.joined = { index: network.index, user };
    this.#waiting.delete(link);
    return network;
  }

  #openTap(link: Link, network: JoinedNetwork, netns: string | undefined, isNew = false): void {
    const name = tapOf(link.endpoint)!;
    // DNS queries for the gateway address wait in the TAP during a restart.
    const keepsQueue = link.endpoint.hasGatewayDns === true;
    const spec = { name, macQuota: MACS_MAX, reflect: false, binding: bindingOf(link, network), keepsQueue };
    const veth = { isNew, netns: () => link.endpoint.netns };
    const place = link.endpoint.hasVeth === true ? { veth } : netns && { netns };
    const policy = this.#options.portPolicy(link.endpoint);
    const { port } = this.#options.networks.ports.open(network, {
      ...spec,
      ...place,
      policy,
    });
    link.port = port;
    this.#byPort.set(port, link);
    link.vni = undefined;
    this.#announce(link);
    this.portChanged.emit(port);
  }

  async #closeTap(link: Link, tap: string): Promise<void> {
    await this.#removeTap(link, tap);
    this.#forget(link);
  }

  async #removeTap(link: Link, tap: string): Promise<void> {
    const { ports } = this.#options.networks;
    if (link.port === undefined) await link.released;
    const port = this.#releasePort(link);
    if (port !== undefined) await ports.close(port);
    else if (!(await ports.removeLeftover(tap))) {
      throw new OverlaydError('OVL_TAP_BUSY', `TAP ${tap} cannot be removed: it is in use`, {
        hint: 'Stop the process that uses it, or wait until it ends.',
      });
    }
  }

  #releasePort(link: Link): number | undefined {
    const { port } = link;
    if (port !== undefined) this.#byPort.delete(port);
    link.port = undefined;
    if (port !== undefined) this.portChanged.emit(port);
    this.#withdraw(link, false);
    return port;
  }

  #handleDeletedTap(port: number): void {
    const { networks, log } = this.#options;
    const link = this.#byPort.get(port);
    if (link === undefined) return;
    const tap = tapOf(link.endpoint)!;
    if (link.endpoint.hasVeth === true && hasHostEnd(tap)) {
      link.released = this.#replaceTap(link, port, tap);
      return;
    }
    this.#releasePort(link);
    log.info({ tap }, 'the interface of an endpoint is gone');
    link.released = networks.ports.releaseDeleted(port, tap);
  }

  /** The container still has its interface, so the endpoint stays announced. Never rejects. */
  async #replaceTap(link: Link, port: number, tap: string): Promise<void> {
    const { networks, log } = this.#options;
    this.#byPort.delete(port);
    link.port = undefined;
    link.isReplacing = true;
    this.portChanged.emit(port);
    await networks.ports.releaseDeleted(port, tap);
    link.isReplacing = false;
    if (this.#isStopped || link.closing !== undefined || link.port !== undefined) return;
    try {
      this.#restore(link, this.#join(link, tap), tap);
    } catch (err) {
      log.error({ err, tap }, 'the deleted TAP of a container could not be replaced; restart the container');
    }
    if (link.port === undefined) this.#withdraw(link, false);
    else log.warn({ tap }, repairMessage(['the interface']));
  }

  #restoreWaiting(): void {
    const { local, ports } = this.#options.networks;
    const { log } = this.#options;
    for (const link of this.#waiting) {
      const { network: networkId } = link.endpoint;
      const tap = tapOf(link.endpoint)!;
      if (local.isGone(networkId)) {
        log.warn({ tap }, 'removing an interface, because its network was removed while this host was down');
        ports
          .removeLeftover(tap)
          .catch((err: unknown) => log.warn({ err, tap }, 'an interface could not be removed'));
        this.#forget(link);
      }
      if (local.find(networkId) === undefined || !this.#waiting.has(link)) continue;
      try {
        this.#restore(link, this.#join(link, tap), tap);
      } catch (err) {
        if (!link.isFailureLogged)
          log.error({ err, tap }, 'an interface of an earlier run could not be restored');
        link.isFailureLogged = true;
      }
    }
  }

  /** Opens nothing if the container's interface was never created, or was deleted with the container. */
  #restore(link: Link, network: JoinedNetwork, tap: string): void {
    const { ports } = this.#options.networks;
    const { hasVeth, isRecreating, netns: path } = link.endpoint;
    if (isRecreating === true) return;
    const netns = path !== undefined && namespaceExists(path) ? path : undefined;
    const mayExist =
      hasVeth === true
        ? findHostEnd(tap) !== undefined
        : ports.isHeld(tap) || netns !== undefined || interfaceIndex(tap) !== undefined;
    if (mayExist) this.#openTap(link, network, netns);
    else if (hasVeth === true) link.released = ports.removeLeftover(tap).then(() => undefined);
  }

  /** Announces endpoints again after the host has joined their network, or after that has changed. */
  #followNetworks(): void {
    for (const link of this.#links.values()) {
      if (link.port === undefined && link.endpoint.link !== 'shared') continue;
      if (link.vni !== this.#networkOf(link)?.vni || link.digest !== this.#digestOf(link))
        this.#announce(link);
    }
  }

  #digestOf(link: Link): string | undefined {
    const { workload, description } = link.endpoint;
    const network = workload && description && this.#networkOf(link);
    return network?.hasDiscovery === true ? description?.digest : undefined;
  }

  #announce(link: Link): void {
    const { reconciler } = this.#options;
    const { ips, floating = [], workload, published = [] } = link.endpoint;
    const vni = this.#networkOf(link)?.vni;
    const isFirst = link.vni !== vni;
    link.vni = vni;
    link.digest = this.#digestOf(link);
    if (vni === undefined) return;
    // Ports are announced together with the workload, so that other hosts do not send to a container before
    // it starts.
    const ports = workload === undefined ? [] : publishedRanges(published);
    const { name = '', aliases = [] } = workload ?? {};
    const role = announcedRole(link.endpoint);
    reconciler.announce(vni, link.mac, {
      ips,
      name,
      aliases,
      ports,
      ...(role && { role }),
      digest: link.digest,
      startedMs: workload && link.endpoint.sinceMs,
    });
    if (isFirst && link.port !== undefined)
      for (const ip of floating) reconciler.restoreIp(vni, link.mac, ip);
  }

  /**
   * Another connected endpoint with the same MAC takes over the announcement. That is the next endpoint of a
   * restarted container, or a container that had lost its MAC to this one.
   */
  #withdraw(link: Link, forgetsMac: boolean): void {
    const { reconciler } = this.#options;
    const network = this.#networkOf(link);
    if (network === undefined) return;
    const twin = [...this.#links.values()].find(
      (other) =>
        other.mac === link.mac &&
        other !== link &&
        other.vni === network.vni &&
        (other.port !== undefined || other.endpoint.link === 'shared'),
    );
    if (twin !== undefined) this.#announce(twin);
    else if (forgetsMac) reconciler.remove(network.index, link.mac);
    else reconciler.withdraw(network.vni, link.mac);
  }
}

/** False also if the kernel cannot be asked. */
function hasHostEnd(tap: string): boolean {
  try {
    return findHostEnd(tap) !== undefined;
  } catch {
    return false;
  }
}

function bindingOf({ mac, endpoint }: Link, { guard }: JoinedNetwork): PortBinding {
  const { ips, floating = [], servicesVni } = endpoint;
  return {
    mac,
    ips: [...ips, ...floating],
    ...(guard === 'off' && { isOpen: true }),
    ...(servicesVni !== undefined && { hasFormerRange: true }),
  };
}
