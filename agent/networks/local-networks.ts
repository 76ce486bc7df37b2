/**
 * Implements interface.ts: combines the cluster's definitions (definitions.ts) with joined networks (joined.ts), TAPs
 * (attachments.ts) and endpoints (local-endpoints.ts), and applies changes of the definitions.
 */
import { vniResolverOf } from '../../proto/networks/vni-resolver.ts';
import { parseMac } from '../../proto/state/values/mac.ts';
import { afterChange } from '../base/beat.ts';
import { canonicalMac } from '../config/address.ts';
import type { Reconciler } from '../forwarding/reconciler.ts';
import type { Dataplane, OpenedTap } from '../dataplane/dataplane.ts';
import { OverlaydError } from '../base/errors.ts';
import { KeyedQueue } from '../base/serial-queue.ts';
import type { Log } from '../base/log.ts';
import type { NetworkRemoval } from './schemas.ts';
import { Attachments, tapFor } from './attachments.ts';
import type { NetworkDefinitions } from './definitions.ts';
import { definitionOf } from './definitions.ts';
import type { AttachmentFile } from './attachment-file.ts';
import type { HostPorts } from './host-ports.ts';
import type {
  EndpointSpec,
  KeptEndpoints,
  MacDescription,
  MacInfo,
  NetworkDefinition,
  Networks,
  NetworkSpec,
} from './interface.ts';
import type { JoinedNetwork, JoinedNetworks } from './joined.ts';
import { LocalEndpoints, checkedEndpoint } from '../endpoints/links.ts';
import { logOverlaps } from './route-overlaps.ts';

export interface LocalOptions {
  readonly definitions: NetworkDefinitions;
  readonly joined: JoinedNetworks;
  readonly attachmentFile: AttachmentFile;
  readonly kept: KeptEndpoints;
  readonly ports: HostPorts;
  readonly dataplane: Pick<Dataplane, 'onEvent'>;
  readonly reconciler: Pick<
    Reconciler,
    'announce' | 'withdraw' | 'remove' | 'restoreIp' | 'setVniResolver' | 'locals' | 'version'
  >;
  /** Create a TAP for every network. */
  readonly joinAll: boolean;
  readonly macQuota: number;
  readonly log: Log;
  /** Tests use less than RETRY_MS. */
  readonly retryMs?: number;
}

/** Interval for retrying failed work. */
const RETRY_MS = 5_000;
/** Key for messages that concern no single network. */
const FOLLOWING = 'following';

export class LocalNetworks implements Networks {
  readonly #options: LocalOptions;
  readonly #attachments: Attachments;
  readonly #endpoints: LocalEndpoints;
  readonly #queue = new KeyedQueue();
  /** Names by describeMac, by network and MAC. */
  readonly #described = new Map<string, MacInfo>();
  readonly #ends: readonly (() => void)[];
  /** Failures of --join-all, restored TAPs and removed networks that were logged. */
  #toldOf = new Set<string>();
  /** The labels of each network as text, by id. */
  #labels = new Map<string, string>();
  #retry: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(options: LocalOptions) {
    this.#options = options;
    this.#attachments = new Attachments(options);
    this.#endpoints = new LocalEndpoints({
      ...options,
      described: (network, mac) => this.#described.get(`${network} ${mac}`),
    });
    options.dataplane.onEvent((event) => {
      if (event.type === 'tap-gone') this.#tapGone(event.port);
    });
    options.definitions.onChange(() => void this.#followAll());
    this.#ends = [
      afterChange(
        () => options.reconciler.version,
        () => options.joined.announce(),
      ),
      afterChange(
        () => options.definitions.version + options.reconciler.version,
        () => options.joined.read(),
      ),
    ];
  }

  /** Restores TAPs and endpoints of an earlier run. Failures are logged and retried later. */
  async start(described: readonly MacDescription[] = []): Promise<void> {
    const { attachmentFile, kept } = this.#options;
    // Set before any endpoint is announced, so that its first record is complete.
    for (const { network, mac, info } of described) this.describeMac(network, mac, info);
    this.#attachments.waiting = attachmentFile.read();
    this.#endpoints.waiting = kept.specs();
    await this.#followAll();
    // The TAPs of attached networks are open only now, and their macvlan containers are not announced yet.
    for (const { network, mac, info } of described) {
      const definition = this.find(network);
      if (definition && this.#joinedAs(definition.id)?.tap !== undefined)
        this.describeMac(network, mac, info);
    }
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#retry);
    for (const end of this.#ends) end();
  }

  // Definitions

  list(): readonly NetworkDefinition[] {
    return this.#options.definitions.list();
  }

  find(nameOrId: string): NetworkDefinition | undefined {
    return this.#options.definitions.find(nameOrId);
  }

  isGone(id: string): boolean {
    return this.#options.definitions.isGone(id);
  }

  onChange(listener: () => void): void {
    this.#options.definitions.onChange(listener);
  }

  async create(spec: NetworkSpec): Promise<NetworkDefinition> {
    return this.#options.definitions.create(spec);
  }

  async remove(nameOrId: string, { force }: { readonly force: boolean }): Promise<void> {
    await this.removeNetwork(nameOrId, force);
  }

  async removeNetwork(nameOrId: string, force: boolean): Promise<NetworkRemoval> {
    // Uses the current state, not that of a second ago.
    this.#options.joined.announce();
    const removal = this.#options.definitions.remove(nameOrId, force);
    await this.#followAll();
    return removal;
  }

  // A TAP for a whole network

  attach(nameOrId: string, wanted?: string): Promise<JoinedNetwork> {
    const { id } = this.#options.definitions.known(nameOrId);
    return this.#queue.run(`network ${id}`, async () => {
      const definition = definitionOf(this.#options.definitions.known(id));
      const { name } = definition;
      const here = this.#joinedAs(id);
      if (here?.tap !== undefined) {
        if (wanted === undefined || wanted === here.tap) return here;
        const message = `network "${name}" is already attached, as ${here.tap}`;
        throw new OverlaydError('OVL_NETWORK_ATTACHED', message, {
          hint: `Use that TAP, or run "overlayd networks detach ${name}" first.`,
        });
      }
      return this.#attach(definition, tapFor(definition, wanted), true);
    });
  }

  /** Attached containers lose their interface, so it is refused while any are seen, unless `force`. */
  detach(nameOrId: string, force: boolean): Promise<void> {
    const { id, value } = this.#options.definitions.known(nameOrId);
    return this.#queue.run(`network ${id}`, async () => {
      const here = this.#joinedAs(id);
      if (here === undefined || !this.#attachments.has(here.index)) throw notAttached(value.name, here);
      if (this.#options.joinAll) {
        throw new OverlaydError('OVL_JOIN_ALL', 'this host attaches every network (--join-all)', {
          hint: 'Restart overlayd without --join-all first.',
        });
      }
      if (!force) this.#refuseDetach(here);
      await this.#attachments.close(here.index);
      this.#leaveIfUnused(here.index);
    });
  }

  #refuseDetach({ index, vni, name, tap = '', tapMac }: JoinedNetwork): void {
    const own = new Set(this.#endpoints.on(index).map(({ mac }) => mac));
    const { first } = this.#options.reconciler.locals(vni, own.size + 1, tapMac);
    const other = first.find(({ mac }) => !own.has(mac));
    if (other === undefined) return;
    const which = other.name || other.ips[0] || 'one with an unknown address';
    throw new OverlaydError('OVL_NETWORK_IN_USE', `containers are on ${tap}, such as ${which}`, {
      hint: `Stop them, or run "overlayd networks detach ${name} --force", which also removes their interfaces.`,
    });
  }

  #attach(definition: NetworkDefinition, tap: string, byHand: boolean): JoinedNetwork {
    const { joined } = this.#options;
    if (this.usesTap(tap)) {
      throw new OverlaydError('OVL_TAP_BUSY', `overlayd already uses TAP ${tap}`, {
        hint: 'Give this network another TAP with --tap.',
      });
    }
    const { index } = this.#join(definition);
    try {
      this.#attachments.open(joined.byIndex(index)!, tap, byHand);
    } finally {
      this.#leaveIfUnused(index);
    }
    return joined.byIndex(index)!;
  }

  /** Whether one of our interfaces has this name. */
  usesTap(tap: string): boolean {
    const isOfNetwork = this.#options.joined.list().some((network) => network.tap === tap);
    return isOfNetwork || this.#endpoints.withTap(tap) !== undefined;
  }

  // Endpoints

  /** The name of an endpoint with its own interface in the network of this index. */
  endpointOn(index: number): string | undefined {
    const [first] = this.#endpoints.on(index);
    return first && (first.spec.name ?? first.spec.ifName);
  }

  addEndpoint(given: EndpointSpec): Promise<OpenedTap> {
    return this.#queue.run(`endpoint ${given.id}`, async () => {
      const spec = checkedEndpoint(given);
      const definition = definitionOf(this.#options.definitions.known(spec.network));
      this.#endpoints.waiting = this.#endpoints.waiting.filter(({ id }) => id !== spec.id);
      if (this.#endpoints.get(spec.id) !== undefined) {
        return this.#endpoints.again(this.#joinedAs(definition.id), spec);
      }
      if (this.#attachments.isTap(spec.ifName)) {
        throw new OverlaydError('OVL_TAP_BUSY', `TAP ${spec.ifName} is the macvlan parent of a network`, {
          hint: 'Choose another interface name.',
        });
      }
      const network = this.#join(definition);
      try {
        const opened = this.#endpoints.add(network, spec);
        // Joining announced no endpoints yet. A host that removes the network meanwhile must know about this one.
        this.#options.joined.announce(network.index);
        return opened;
      } finally {
        this.#leaveIfUnused(network.index);
      }
    });
  }

  removeEndpoint(id: string): Promise<void> {
    return this.#queue.run(`endpoint ${id}`, async () => {
      const spec = this.#endpoints.get(id);
      const network = spec && this.#joinedAs(spec.network);
      await this.#endpoints.remove(id);
      if (network !== undefined) this.#leaveIfUnused(network.index);
    });
  }

  /** True if the TAP of the endpoint with this ID is open. */
  hasInterface(id: string): boolean {
    return this.#endpoints.isOpen(id);
  }

  /** For the guard. */
  get guarded(): Pick<LocalEndpoints, 'get' | 'onPort' | 'withFloating' | 'setFloating' | 'openOn'> {
    return this.#endpoints;
  }

  endpoints(): readonly EndpointSpec[] {
    return this.#endpoints.specs();
  }

  describeMac(network: string, mac: string, info: MacInfo | undefined): void {
    const definition = this.find(network);
    const here = definition && this.#joinedAs(definition.id);
    const canonical = canonicalMac(mac);
    if (canonical === undefined) return;
    const key = `${definition?.name ?? network} ${canonical}`;
    if (info?.name === undefined) this.#described.delete(key);
    else this.#described.set(key, info);
    if (here === undefined) return;
    const { reconciler } = this.#options;
    if (info === undefined) reconciler.remove(here.index, parseMac(canonical));
    else reconciler.announce(here.vni, parseMac(canonical), { name: '', ...info });
  }

  #tapGone(port: number): void {
    const { log, ports } = this.#options;
    const endpoint = this.#endpoints.gone(port);
    const attached = endpoint === undefined ? this.#attachments.gone(port) : undefined;
    const tap = endpoint ?? attached;
    if (tap === undefined) return;
    if (endpoint !== undefined) log.info({ tap }, 'the interface of an endpoint is gone');
    else {
      const cure = 'run "overlayd networks detach" and "attach" to recreate it, then restart its containers';
      log.error({ tap }, `the TAP of a network was deleted: ${cure}`);
    }
    ports
      .close(port, true)
      .catch((err: unknown) => log.warn({ err, tap }, 'a deleted TAP could not be released'));
  }

  // Changes from the cluster

  /** Never rejects, because it may run without a caller. Failures are logged and retried. */
  async #followAll(): Promise<void> {
    let isDone = false;
    try {
      isDone = await this.#follow();
      if (isDone) this.#toldOf.delete(FOLLOWING);
    } catch (err) {
      this.#tellOnce(FOLLOWING, { err }, "changes of the cluster's networks could not be applied; retrying");
    }
    clearTimeout(this.#retry);
    if (!isDone && !this.#isClosed)
      this.#retry = setTimeout(() => void this.#followAll(), this.#options.retryMs ?? RETRY_MS);
  }

  #tellOnce(key: string, fields: object, words: string): void {
    if (!this.#toldOf.has(key)) this.#options.log.error(fields, words);
    this.#toldOf.add(key);
  }

  /**
   * Disconnects removed networks, applies new numbers, and opens what waited for a network; with `joinAll` it attaches
   * all. Returns false if something of a removed network is left.
   */
  async #follow(): Promise<boolean> {
    const { definitions, joined, reconciler } = this.#options;
    const gone: JoinedNetwork[] = [];
    for (const network of joined.list()) {
      if (network.isConfigured) continue;
      const definition = definitions.find(network.id);
      if (definition === undefined) {
        // A network from another host's configuration exists only while that host does.
        if (definitions.isGone(network.id)) gone.push(network);
      } else if (joined.follow(network.index, definition)) this.#renumbered(network.index);
    }
    this.#retake();
    reconciler.setVniResolver(vniResolverOf(definitions.resolution));
    joined.announce();
    joined.read();
    this.#followOptions();
    const cut = await Promise.all(gone.map((network) => this.#cut(network)));
    if (this.#options.joinAll) this.#attachAll();
    return cut.every(Boolean);
  }

  /** The guard, the gateway and published ports depend on the options of a network, which are among its labels. */
  #followOptions(): void {
    const before = this.#labels;
    this.#labels = new Map(this.list().map(({ id, labels }) => [id, JSON.stringify(labels)]));
    const isChanged = [...this.#labels].some(([id, labels]) => (before.get(id) ?? labels) !== labels);
    if (isChanged) this.#options.joined.optionsChanged();
  }

  #renumbered(index: number): void {
    const network = this.#options.joined.byIndex(index)!;
    this.#options.log.info({ network: network.name, vni: network.vni }, 'the VNI of a network has changed');
    this.#endpoints.sayAgain(network);
  }

  #retake(): void {
    const attachments = this.#attachments.waiting.filter((attachment) =>
      this.#retakeOne(attachment.network, attachment.tap, (network) =>
        this.#attachments.retake(network, attachment),
      ),
    );
    if (attachments.length < this.#attachments.waiting.length) this.#attachments.waiting = attachments;
    this.#endpoints.waiting = this.#endpoints.waiting.filter((spec) =>
      this.#retakeOne(spec.network, spec.ifName, (network) => this.#endpoints.retake(network, spec)),
    );
  }

  /** True while its network is unknown or cannot be joined. */
  #retakeOne(id: string, tap: string, work: (network: JoinedNetwork) => void): boolean {
    const { definitions, ports, log } = this.#options;
    if (definitions.isGone(id)) {
      log.warn({ tap }, 'removing an interface, because its network was removed while this host was down');
      ports.sweep(tap).catch((err: unknown) => log.warn({ err, tap }, 'an interface could not be removed'));
      return false;
    }
    const definition = definitions.find(id);
    if (definition === undefined) return true;
    let network: JoinedNetwork | undefined;
    try {
      network = this.#join(definition);
      work(network);
    } catch (err) {
      this.#tellOnce(`retake ${tap}`, { err, tap }, 'an interface of an earlier run could not be restored');
    }
    return network === undefined;
  }

  /** Continues after failures. Returns false if something is left. */
  #cut({ id, index, name, vni }: JoinedNetwork): Promise<boolean> {
    return this.#queue.run(`network ${id}`, async () => {
      const { log, joined } = this.#options;
      if (joined.byIndex(index)?.id !== id) return true;
      const endpoints = this.#endpoints.on(index);
      const tap = this.#attachments.tapOf(index);
      if ((endpoints.length > 0 || tap !== undefined) && !this.#toldOf.has(id)) {
        const fields = { network: name, vni, count: endpoints.length, ...(tap !== undefined && { tap }) };
        log.warn(fields, 'a network was removed; removing its interfaces on this host');
        this.#toldOf.add(id);
      }
      let isDone = true;
      for (const { spec } of endpoints)
        isDone = (await this.#cutOne(name, spec.ifName, () => this.removeEndpoint(spec.id))) && isDone;
      if (tap !== undefined)
        isDone = (await this.#cutOne(name, tap, () => this.#attachments.close(index))) && isDone;
      if (isDone) this.#toldOf.delete(id);
      this.#leaveIfUnused(index);
      return isDone;
    });
  }

  async #cutOne(network: string, tap: string, work: () => Promise<void>): Promise<boolean> {
    const key = `cut ${tap}`;
    try {
      await work();
      this.#toldOf.delete(key);
      return true;
    } catch (err) {
      this.#tellOnce(
        key,
        { err, network, tap },
        'an interface of a removed network could not be removed; retrying',
      );
      return false;
    }
  }

  #attachAll(): void {
    const { definitions } = this.#options;
    for (const definition of definitions.list()) {
      const { id, name, vni } = definition;
      if (this.#joinedAs(id)?.tap !== undefined) continue;
      try {
        this.#attach(definition, tapFor(definition, undefined), false);
        this.#toldOf.delete(id);
      } catch (err) {
        this.#tellOnce(id, { err, network: name, vni }, 'a network cannot be joined (--join-all)');
      }
    }
  }

  // Internal

  #join(definition: NetworkDefinition): JoinedNetwork {
    const known = this.#joinedAs(definition.id);
    if (known !== undefined) return known;
    const joined = this.#options.joined.join(definition);
    // Creation checked overlaps on the creating host's LAN only.
    logOverlaps(definition, this.#options.log);
    return joined;
  }

  /** A configured network may also exist as a created one, under another id. */
  #joinedAs(id: string): JoinedNetwork | undefined {
    const { definitions, joined } = this.#options;
    const found = joined.get(id);
    if (found !== undefined) return found;
    const resolved = definitions.resolve(id);
    if (resolved === undefined) return undefined;
    const ids = new Set([resolved.id, ...resolved.aliases]);
    return joined.list().find((network) => ids.has(network.id));
  }

  #leaveIfUnused(index: number): void {
    if (this.#attachments.has(index) || this.#endpoints.isOn(index)) return;
    this.#options.joined.leave(index);
  }
}

function notAttached(name: string, here: JoinedNetwork | undefined): OverlaydError {
  const isConfigured = here?.isConfigured === true;
  return new OverlaydError('OVL_NETWORK_NOT_ATTACHED', `network "${name}" is not attached on this host`, {
    hint: isConfigured
      ? 'This network comes from the configuration, or is the default network. Change the configured networks instead (--network, networks:).'
      : '"overlayd networks ls" lists the TAPs.',
  });
}
