/**
 * The store of this host's endpoints. Runtime adapters (Docker, attachments, `services join`) create, attach,
 * update and remove endpoints here. Names, services, ports and routing watch the store.
 *
 * An endpoint is stored before its TAP is created, and deleted after its TAP was removed, so that a crash
 * leaves no TAP without an endpoint. Runtimes repeat calls that got no response, so every operation may
 * arrive twice.
 */
import { wallMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { KeyedQueue } from '../../platform/base/serial-queue.ts';
import { AwaitedSignal } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { canonicalIp, canonicalMac } from '../../platform/config/address.ts';
import { repairMessage } from '../../datapath/repair/messages.ts';
import { canHaveVeth } from '../../platform/io/tap/endpoint-veth.ts';
import { isInterfaceName } from '../../platform/io/ifreq.ts';
import type { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import type { Networks } from '../networks/interface.ts';
import { refuseSharedTap } from '../networks/options.ts';
import { findInterface, isInterfaceLost } from './container-end.ts';
import { DrainMarks } from './drain-marks.ts';
import { nameOf, tapOf } from './endpoint.ts';
import type { Endpoint, EndpointChange, EndpointSource, EndpointUpdate } from './endpoint.ts';
import type { EndpointJournal } from './endpoint-journal.ts';
import { interfaceConfig } from './interface-config.ts';
import type { InterfaceConfig } from './interface-config.ts';
import type { Links } from './links.ts';
import { Losses } from './losses.ts';
import type { TapRecovery } from './tap-recovery.ts';

export type NewEndpoint = Omit<Endpoint, 'hasVeth' | 'sinceMs' | 'isRestored'>;

export interface AttachRequest extends Pick<Endpoint, 'networkName' | 'dns' | 'netnsIdentity'> {
  readonly netns: string;
  /**
   * Restricts the container further than the network does: to gateways other than this host, or to none at
   * all.
   */
  readonly gateways?: 'not-host' | 'none' | undefined;
}

export interface EndpointsOptions {
  /** The name of this host. */
  readonly self: string;
  readonly journal: Pick<EndpointJournal, 'restored' | 'put' | 'delete'>;
  readonly links: Pick<Links, 'restore' | 'open' | 'update' | 'close' | 'isOpen' | 'discardInterface'>;
  readonly networks: Pick<Networks, 'find'>;
  readonly addresses: { release(network: string, ip: string): Promise<void> };
  /** The address families for which this host gives a starting container on the network outbound access. */
  readonly egress: (network: string) => Promise<readonly (4 | 6)[]>;
  /** Resolves when the network's rules are known, so that they hold from a new container's first packet. */
  readonly rulesKnown?: (network: string) => Promise<void>;
  /** By default, losses are not stored. */
  readonly losses?: Losses;
  /** By default, the marks of containers without an endpoint are not stored. */
  readonly drainMarks?: DrainMarks;
  readonly tapRecovery?: Pick<TapRecovery, 'recover'>;
  /**
   * Whether a new endpoint with its own TAP gets a veth pair, which the fast path needs. The default is
   * false.
   */
  readonly wantsVeth?: () => boolean;
  /** The wall clock. */
  readonly now?: () => number;
  readonly log: Log;
}

export class Endpoints implements EndpointSource {
  readonly losses: Losses;
  readonly drainMarks: DrainMarks;
  readonly #options: EndpointsOptions;
  readonly #endpoints = new Map<string, Endpoint>();
  readonly #changed = new AwaitedSignal<EndpointChange>();
  /** Serializes the operations that open or close the TAP of an endpoint. */
  readonly #queue = new KeyedQueue();
  /** Removed endpoints whose listeners have not finished. */
  readonly #leaving = new Set<Endpoint>();

  /** Reconnects the endpoints of the earlier run. */
  constructor(options: EndpointsOptions) {
    this.#options = options;
    this.losses = options.losses ?? new Losses(options.log);
    this.drainMarks = options.drainMarks ?? new DrainMarks();
    for (const endpoint of options.journal.restored) {
      // A release stored the name of a macvlan container's network, and not its ID.
      const found = endpoint.link === 'shared' ? options.networks.find(endpoint.network) : undefined;
      this.#endpoints.set(endpoint.id, { ...endpoint, network: found?.id ?? endpoint.network });
    }
    options.links.restore(this.list());
  }

  get(id: string): Endpoint | undefined {
    return this.#endpoints.get(id);
  }

  list(): Endpoint[] {
    return [...this.#endpoints.values()];
  }

  watch(listener: (change: EndpointChange) => void | Promise<void>): Unwatch {
    return this.#changed.watch(listener);
  }

  /** Whether the endpoint's own TAP is open. */
  isOpen(id: string): boolean {
    return this.#options.links.isOpen(id);
  }

  /** Whether the endpoint is being created, reopened or removed. */
  isBusy(id: string): boolean {
    return this.#queue.has(id);
  }

  /**
   * The endpoints whose addresses must not be given to others yet. This includes those whose removal is not
   * complete.
   */
  addressHolders(): Endpoint[] {
    return [...this.list(), ...this.#leaving];
  }

  /**
   * Stores and announces an endpoint, and opens its TAP. `network` may be a name. Rejects with OverlaydError;
   * nothing is left then, and the `claimed` addresses are released.
   *
   * If the ID exists, the endpoint must be the same, and its TAP is reopened if necessary. A shared endpoint
   * is replaced instead, which like its creation takes effect before this function returns.
   */
  async create(wanted: NewEndpoint): Promise<Endpoint> {
    if (wanted.link === 'shared') return this.#create(wanted);
    return this.#queue.run(wanted.id, async () => {
      await this.#options.rulesKnown?.(wanted.network);
      return this.#create(wanted);
    });
  }

  /**
   * Records that the endpoint's interface moves into a network namespace, and returns the configuration that
   * the runtime must give it. The listeners finish first, so DNS and the gateway work for the container's
   * first packet.
   */
  async attach(id: string, { gateways, ...request }: AttachRequest): Promise<InterfaceConfig> {
    const before = this.known(id);
    const change = { ...request, isDetached: undefined, servicesVni: undefined };
    await this.#change(id, change);
    return this.configOf({ ...before, ...change }, gateways);
  }

  /** The configuration that the interface of an attached endpoint must get now. */
  async configOf(endpoint: Endpoint, gateways: AttachRequest['gateways']): Promise<InterfaceConfig> {
    const network = this.#options.networks.find(endpoint.network);
    const egress = gateways === undefined && network?.internal === false;
    const families = egress ? await this.#options.egress(endpoint.network) : [];
    return interfaceConfig(endpoint, network, gateways === 'none' ? undefined : families, this.#options.self);
  }

  /**
   * Stores the name of the interface in its container. No listener depends on it, so none is called. Throws
   * OverlaydError.
   */
  setInterfaceName(id: string, interfaceName: string): void {
    const before = this.get(id);
    if (before !== undefined && before.interfaceName !== interfaceName)
      this.#store(before, { ...before, interfaceName });
  }

  /** Records that the endpoint's interface leaves its network namespace. Does nothing for an unknown ID. */
  async detach(id: string): Promise<void> {
    if (this.get(id)?.netns !== undefined) await this.#change(id, { netns: undefined, isDetached: true });
  }

  update(id: string, update: EndpointUpdate): Promise<void> {
    return this.#change(id, update);
  }

  /**
   * Opens the endpoint's TAP again after a restart or a failure, unless the endpoint was detached or removed
   * meanwhile. `network` replaces a network that was created again under another ID. Rejects with
   * OverlaydError.
   */
  reopen(id: string, network?: string): Promise<void> {
    return this.#queue.run(id, async () => {
      const { links, tapRecovery } = this.#options;
      const before = this.get(id);
      if (before === undefined || before.isDetached === true) return;
      if (before.isRecreating === true)
        throw new OverlaydError('OVL_TAP_GONE', `the interface of ${nameOf(before)} was deleted`);
      if (network !== undefined && network !== before.network) await this.#change(id, { network });
      try {
        links.open(this.known(id));
      } catch (error) {
        if ((await tapRecovery?.recover(this.known(id))) !== true) throw error;
        links.open(this.known(id));
      }
    });
  }

  /**
   * Gives a running container a new interface if its own was deleted. `interfaces` are those of the
   * container's namespace. `configure` moves the new interface there and sets it up, synchronously, so that
   * no runtime can detach the endpoint meanwhile. Returns false if nothing was to be done. Rejects with
   * OverlaydError, and the container then has no interface.
   */
  recreate(
    id: string,
    interfaces: RemoteInterfaces,
    configure: (endpoint: Endpoint) => void,
  ): Promise<boolean> {
    return this.#queue.run(id, async () => {
      const { links, log } = this.#options;
      const lost = this.get(id);
      if (lost?.netns === undefined || links.isOpen(id) || !isInterfaceLost(interfaces, lost)) return false;
      this.#store(lost, { ...lost, isRecreating: true });
      const leftover = findInterface(interfaces, lost);
      if (leftover !== undefined) interfaces.delete(leftover);
      await links.discardInterface(lost);
      const before = this.known(id);
      if (before.netns !== lost.netns) return false;
      const after = { ...before, isRecreating: undefined };
      try {
        // Without a namespace, the interface is created on this host.
        links.open({ ...after, netns: undefined });
        links.update(after);
        configure(after);
        this.#store(before, after);
      } catch (error) {
        await links.discardInterface(before);
        throw error;
      }
      log.warn({ container: nameOf(after), tap: tapOf(after)! }, repairMessage(["a container's interface"]));
      await this.#notify({ before, after });
      return true;
    });
  }

  /**
   * Removes the endpoint and its TAP, waits for the listeners, and only then releases the `claimed`
   * addresses. Does nothing for an unknown ID. Rejects with OverlaydError while the TAP is busy; the endpoint
   * is kept then.
   *
   * `isPresent`: the machine stays on the shared TAP, so its MAC and addresses remain announced.
   */
  async remove(id: string, { isPresent = false } = {}): Promise<void> {
    const { journal, links } = this.#options;
    const endpoint = this.get(id);
    if (endpoint?.link !== 'shared')
      return this.#queue.run(id, () => links.close(id).then(() => this.#delete(id)));
    // A removal that cannot be stored must not withdraw the endpoint.
    journal.delete(endpoint);
    await Promise.all([links.close(id, isPresent), this.#delete(id)]);
  }

  /** Throws OverlaydError for an unknown ID. */
  known(id: string): Endpoint {
    const endpoint = this.get(id);
    if (endpoint !== undefined) return endpoint;
    throw new OverlaydError('OVL_DOCKER_ENDPOINT', `endpoint ${id.slice(0, 12)} is not known to overlayd`, {
      hint: 'Start the container again.',
    });
  }

  async #create(wanted: NewEndpoint): Promise<Endpoint> {
    const { journal, links } = this.#options;
    const before = this.get(wanted.id);
    if (before !== undefined) return this.#repeat(before, validated(this.#complete(wanted)));
    try {
      const endpoint = validated(this.#complete(wanted));
      const network = this.#options.networks.find(endpoint.network);
      if (endpoint.link === 'shared' && network !== undefined) refuseSharedTap(network);
      journal.put(endpoint);
      links.open(endpoint);
      this.#endpoints.set(endpoint.id, endpoint);
      await this.#changed.emit({ before, after: endpoint });
      return endpoint;
    } catch (error) {
      const isRefused = this.#endpoints.has(wanted.id);
      if (isRefused) await links.close(wanted.id).then(() => this.#delete(wanted.id));
      else await this.#release(this.#complete(wanted)).then(() => journal.delete(this.#complete(wanted)));
      throw error;
    }
  }

  async #repeat(before: Endpoint, wanted: Endpoint): Promise<Endpoint> {
    const { links } = this.#options;
    if (before.link === 'shared' && wanted.link === 'shared') {
      const isMoved = before.network !== wanted.network || before.mac !== wanted.mac;
      this.#store(before, wanted);
      if (isMoved) void links.close(before.id);
      links.open(wanted);
      await this.#notify({ before, after: wanted });
      return wanted;
    }
    const identity = ({ network, link, mac, ips }: Endpoint): string =>
      JSON.stringify([network, link, mac, ips]);
    if (identity(before) !== identity(wanted)) {
      const message = `endpoint ${wanted.id} already exists with other settings`;
      throw new OverlaydError('OVL_ENDPOINT_EXISTS', message, { hint: 'Remove it first.' });
    }
    links.open(before);
    return before;
  }

  #complete(wanted: NewEndpoint): Endpoint {
    const { networks, wantsVeth, now = wallMs } = this.#options;
    const network = networks.find(wanted.network)?.id ?? wanted.network;
    const hasVeth = wanted.link !== 'shared' && canHaveVeth(wanted.link.tap) && wantsVeth?.() === true;
    return this.#marked({ ...wanted, network, ...(hasVeth && { hasVeth }), sinceMs: now() });
  }

  /** An endpoint of a drained container is marked before its workload is announced. */
  #marked(endpoint: Endpoint): Endpoint {
    return this.drainMarks.covers(endpoint, this.#endpoints.values())
      ? { ...endpoint, isDrained: true }
      : endpoint;
  }

  async #change(id: string, change: Partial<Endpoint>): Promise<void> {
    const before = this.get(id);
    if (before === undefined) return;
    const changed = { ...before, ...change };
    const after = change.workload === undefined ? changed : this.#marked(changed);
    this.#store(before, after);
    try {
      this.#options.links.update(after);
      await this.#changed.emit({ before, after });
    } catch (error) {
      await this.#undo(before, change);
      throw error;
    }
  }

  /**
   * Restores the fields that still have the refused values. Listeners or other callers may have changed the
   * others.
   */
  async #undo(original: Endpoint, change: Partial<Endpoint>): Promise<void> {
    const before = this.get(original.id);
    if (before === undefined) return;
    const keys = (Object.keys(change) as (keyof Endpoint)[]).filter((key) => before[key] === change[key]);
    const after: Endpoint = { ...before, ...Object.fromEntries(keys.map((key) => [key, original[key]])) };
    this.#store(before, after);
    this.#options.links.update(after);
    await this.#notify({ before, after });
  }

  #store(before: Endpoint, after: Endpoint): void {
    this.#options.journal.put(after, before);
    this.#endpoints.set(after.id, after);
  }

  async #delete(id: string): Promise<void> {
    const before = this.get(id);
    if (before === undefined) return;
    this.#options.journal.delete(before);
    this.#endpoints.delete(id);
    this.#leaving.add(before);
    await this.#notify({ before, after: undefined });
    this.#leaving.delete(before);
    await this.#release(before);
  }

  async #release({ network, claimed = [] }: Endpoint): Promise<void> {
    for (const ip of claimed) await this.#options.addresses.release(network, ip);
  }

  /** Reports a change that cannot be refused. */
  async #notify(change: EndpointChange): Promise<void> {
    await this.#changed.emit(change).catch((err: unknown) => {
      const mac = (change.after ?? change.before)?.mac ?? '';
      this.#options.log.warn({ err, mac }, 'a change of an endpoint could not be applied completely');
    });
  }
}

/** Returns the endpoint with its MAC and addresses in canonical form. Throws OverlaydError. */
function validated(endpoint: Endpoint): Endpoint {
  const mac = canonicalMac(endpoint.mac);
  const ips = endpoint.ips.map(canonicalIp).filter((ip) => ip !== undefined);
  const tap = tapOf(endpoint);
  const isValid = ips.length === endpoint.ips.length && (tap === undefined || isInterfaceName(tap));
  if (mac !== undefined && isValid && endpoint.id !== '') return { ...endpoint, mac, ips };
  const message = `endpoint ${JSON.stringify(endpoint.id)} has an invalid MAC, address or interface name`;
  throw new OverlaydError('OVL_ENDPOINT_INVALID', message, {
    hint: `The request had ${endpoint.mac}, ${endpoint.ips.join(' ') || 'no address'} and ${tap ?? 'a shared TAP'}.`,
    exitCode: 2,
  });
}
