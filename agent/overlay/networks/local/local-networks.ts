/**
 * Keeps this host attached to the networks that it uses, and applies changes of the cluster's definitions to
 * them. A network is in use while it has a TAP for the whole network (network-taps.ts) or the TAP of an
 * endpoint (agent/overlay/endpoints). A Kubernetes Node always uses the network of its pods, because it
 * forwards connections to Services even without a pod.
 */
import { vniResolverOf } from '../../../../proto/networks/vni-resolver.ts';
import { Signal, unwatchAll, watchBatched } from '../../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../../platform/base/signal.ts';
import type { Reconciler } from '../../../datapath/forwarding/reconciler.ts';
import type { Dataplane } from '../../../datapath/dataplane/dataplane.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { KeyedQueue } from '../../../platform/base/serial-queue.ts';
import type { Log } from '../../../platform/base/log.ts';
import { setting } from '../../../platform/base/setting.ts';
import type { NetworkRemoval } from '../schemas.ts';
import { NetworkTaps, tapFor } from './network-taps.ts';
import type { NetworkDefinitions } from '../definitions/definitions.ts';
import { definitionOf } from '../definitions/definition-of.ts';
import type { EndpointCounts } from '../definitions/uses.ts';
import type { StoredTap, AttachedFile } from './attached-file.ts';
import type { TapPorts } from './tap-ports.ts';
import type { NetworkDefinition, Networks, NetworkSpec, RemovalOptions } from '../interface.ts';
import type { JoinedNetwork, JoinedNetworks } from './joined.ts';
import { optionOf, refuseSharedTap } from '../options.ts';
import type { OwnRole } from '../own-role.ts';
import { logOverlaps } from '../subnets/route-overlaps.ts';
import { routedPrefixes } from '../subnets/choice.ts';

export interface LocalOptions {
  readonly definitions: NetworkDefinitions;
  readonly joined: JoinedNetworks;
  readonly attachedFile: AttachedFile;
  readonly ports: TapPorts;
  readonly dataplane: Pick<Dataplane, 'events'>;
  readonly reconciler: Pick<Reconciler, 'setVniResolver' | 'locals' | 'changed'>;
  /** Create a TAP for every network that has no policy mode. */
  readonly joinAll: boolean;
  /** The name of a network that this host stays attached to without a TAP. */
  readonly permanent?: string | undefined;
  readonly macQuota: number;
  readonly log: Log;
  /** Overrides RETRY_MS in tests. */
  readonly retryMs?: number;
}

/** An endpoint whose own TAP keeps this host attached to a network. */
export interface NetworkUser {
  readonly tap: string;
  readonly mac: number;
  /** The endpoint's name in messages. */
  name(): string;
  /**
   * Removes the TAP and calls `leave`, because this host has lost the network. Rejects with OverlaydError.
   */
  disconnect(): Promise<void>;
}

/** Interval for retrying failed work. */
const RETRY_MS = 5_000;
/** The key in `#loggedFailures` for failures that concern no single network. */
const CLUSTER_CHANGES = 'following';

export class LocalNetworks implements Networks {
  readonly changed: Watchable;
  readonly role: OwnRole;
  /** The operator has removed the TAP of the network with this ID. */
  readonly detached = new Signal<string>();
  /** Why this host cannot be attached to its permanent network. */
  permanentFailure: Error | undefined;
  readonly #options: LocalOptions;
  readonly #taps: NetworkTaps;
  /** The endpoints by the index of their network. */
  readonly #users = new Map<number, Set<NetworkUser>>();
  readonly #queue = new KeyedQueue();
  readonly #unwatch: Unwatch;
  /** The failures that were logged, so that retries do not log them again. */
  #loggedFailures = new Set<string>();
  /** The labels of each network as text, by id. */
  #labels = new Map<string, string>();
  #retry: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(options: LocalOptions) {
    this.#options = options;
    this.#taps = new NetworkTaps(options);
    const { definitions, joined, reconciler, log } = options;
    this.changed = definitions.changed;
    this.role = definitions.role;

    options.dataplane.events.watch((event) => {
      if (event.type === 'tap-gone') this.#tapGone(event.port);
    });
    const { locals, peers, endpoints } = reconciler.changed;
    this.#unwatch = unwatchAll(
      definitions.changed.watch(() => void this.#followAll()),
      watchBatched([locals], () => joined.announce(), {
        audit: { subject: 'the announced use of networks', log },
        isPending: () => joined.hasCrossedRounding(),
      }),
      watchBatched([definitions.resolved, peers, endpoints], () => joined.updateTracked(), {
        audit: { subject: 'the passively tracked networks', log },
      }),
    );
  }

  /** Restores the TAPs of whole networks from an earlier run. Failures are logged and retried later. */
  async start(): Promise<void> {
    this.#taps.waiting = this.#options.attachedFile.read();
    await this.#followAll();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#retry);
    this.#unwatch();
  }

  // Definitions

  list(): readonly NetworkDefinition[] {
    return this.#options.definitions.list();
  }

  find(nameOrId: string): NetworkDefinition | undefined {
    return this.#options.definitions.find(nameOrId);
  }

  forContainer(nameOrId: string): NetworkDefinition {
    return this.#options.definitions.forContainer(nameOrId);
  }

  isGone(id: string): boolean {
    return this.#options.definitions.isGone(id);
  }

  reservedSubnets(): readonly string[] {
    return this.#options.definitions.reservedSubnets();
  }

  routedPrefixes(): readonly string[] {
    return routedPrefixes();
  }

  confirmSubnets(subnets: readonly string[]): void {
    this.#options.definitions.creation.confirmSubnets(subnets);
  }

  async create(spec: NetworkSpec, beforeStoring?: () => void): Promise<NetworkDefinition> {
    return this.#options.definitions.creation.create(spec, beforeStoring);
  }

  async remove(nameOrId: string, { force, isProvisional }: RemovalOptions): Promise<void> {
    await this.removeNetwork(nameOrId, force, undefined, isProvisional);
  }

  async removeNetwork(
    nameOrId: string,
    force: boolean,
    counts?: EndpointCounts,
    isProvisional?: boolean,
  ): Promise<NetworkRemoval> {
    // The check for endpoints reads this host's announcement, which can be a second old.
    this.#options.joined.announce();
    const removal = this.#options.definitions.removal.remove(nameOrId, force, counts, isProvisional);
    await this.#followAll();
    return removal;
  }

  /** Throws what `removeNetwork` would throw without `force`. */
  checkRemoval(nameOrId: string, counts?: EndpointCounts): void {
    this.#options.joined.announce();
    this.#options.definitions.removal.check(nameOrId, false, counts);
  }

  // A TAP for a whole network

  attach(nameOrId: string, wanted?: string): Promise<JoinedNetwork> {
    const { id } = this.#options.definitions.mustResolve(nameOrId);
    return this.#queue.run(id, async () => {
      const definition = definitionOf(this.#options.definitions.mustResolve(id));
      const { name } = definition;
      this.role.checkUse(name);

      const joinedNetwork = this.joinedAs(id);
      if (joinedNetwork?.tap !== undefined) {
        if (wanted === undefined || wanted === joinedNetwork.tap) return joinedNetwork;
        const message = `network "${name}" is already attached, as ${joinedNetwork.tap}`;
        throw new OverlaydError('OVL_NETWORK_ATTACHED', message, {
          hint: `Use that TAP, or run "overlayd networks detach ${name}" first.`,
        });
      }

      return this.#attach(definition, tapFor(definition, wanted), true);
    });
  }

  /**
   * Removes the network's TAP. Macvlan containers would lose their interfaces, so `force` is needed while
   * there are any.
   */
  detach(nameOrId: string, force: boolean): Promise<void> {
    const { id, value } = this.#options.definitions.mustResolve(nameOrId);
    return this.#queue.run(id, async () => {
      const joinedNetwork = this.joinedAs(id);
      if (joinedNetwork === undefined || !this.#taps.has(joinedNetwork.index))
        throw notAttached(value.name, joinedNetwork);
      if (this.#options.joinAll) {
        throw new OverlaydError('OVL_JOIN_ALL', 'this host attaches every network', {
          hint: `First remove ${setting('join-all')}, and restart overlayd.`,
        });
      }
      if (!force) this.#refuseDetach(joinedNetwork);
      this.#taps.checkWritable();

      await this.#taps.close(joinedNetwork.index);
      this.detached.emit(id);
      this.#leaveIfUnused(joinedNetwork.index);
    });
  }

  #refuseDetach({ index, vni, name, tap = '', tapMac }: JoinedNetwork): void {
    const own = new Set(this.#usersOf(index).map(({ mac }) => mac));
    const { first } = this.#options.reconciler.locals(vni, own.size + 1, tapMac);
    const other = first.find(({ mac }) => !own.has(mac));
    if (other === undefined) return;

    const example = other.name || other.ips[0] || 'one with an unknown address';
    throw new OverlaydError('OVL_NETWORK_IN_USE', `containers are on ${tap}, such as ${example}`, {
      hint: `Stop them, or run "overlayd networks detach ${name} --force", which also removes their interfaces.`,
    });
  }

  #attach(definition: NetworkDefinition, tap: string, byHand: boolean): JoinedNetwork {
    const { joined } = this.#options;
    refuseSharedTap(definition);
    if (this.usesTap(tap)) {
      throw new OverlaydError('OVL_TAP_BUSY', `overlayd already uses TAP ${tap}`, {
        hint: 'Give this network another TAP with --tap.',
      });
    }

    const { index } = this.#join(definition);
    try {
      this.#taps.open(joined.byIndex(index)!, tap, byHand);
    } finally {
      this.#leaveIfUnused(index);
    }
    return joined.byIndex(index)!;
  }

  /** Whether the TAP of a network or of an endpoint has this name. */
  usesTap(tap: string): boolean {
    const isOfNetwork = this.#options.joined.list().some((network) => network.tap === tap);
    return isOfNetwork || this.#userWithTap(tap) !== undefined;
  }

  // Endpoints

  /** The name of an endpoint with its own TAP on the network with this index. */
  endpointOn(index: number): string | undefined {
    return this.#usersOf(index)[0]?.name();
  }

  /**
   * Attaches this host to a network until the user leaves. A user may join the same network again. Throws
   * OverlaydError.
   */
  join(nameOrId: string, user: NetworkUser): JoinedNetwork {
    const definition = definitionOf(this.#options.definitions.mustResolve(nameOrId));
    const joinedNetwork = this.joinedAs(definition.id);
    const hasJoined = joinedNetwork !== undefined && this.#users.get(joinedNetwork.index)?.has(user) === true;
    if (hasJoined) return joinedNetwork;

    const other = this.#userWithTap(user.tap);
    if (other !== undefined || this.#taps.isTap(user.tap)) {
      const use = other ? `belongs to endpoint ${other.name()}` : 'is the macvlan parent of a network';
      throw new OverlaydError('OVL_TAP_BUSY', `TAP ${user.tap} ${use}`, {
        hint: 'Choose another interface name.',
      });
    }

    const network = this.#join(definition);
    this.#users.getOrInsertComputed(network.index, () => new Set()).add(user);
    return network;
  }

  leave(index: number, user: NetworkUser): void {
    const users = this.#users.get(index);
    if (users?.delete(user) === true && users.size === 0) this.#users.delete(index);
    this.#leaveIfUnused(index);
  }

  #usersOf(index: number): NetworkUser[] {
    return [...(this.#users.get(index) ?? [])];
  }

  #userWithTap(tap: string): NetworkUser | undefined {
    return [...this.#users.values()].flatMap((users) => [...users]).find((user) => user.tap === tap);
  }

  #tapGone(port: number): void {
    const tap = this.#taps.markDeleted(port);
    if (tap === undefined) return;

    const fix =
      'free its name, run "overlayd networks detach NETWORK" and "overlayd networks attach NETWORK", and restart its containers';
    this.#options.log.error({ tap }, `the TAP of a network was deleted and cannot be recreated: ${fix}`);
    void this.#options.ports.releaseDeleted(port, tap);
  }

  // Changes from the cluster

  /** Never rejects, because it may run without a caller. Failures are logged and retried. */
  async #followAll(): Promise<void> {
    let isDone = false;
    try {
      isDone = await this.#follow();
      if (isDone) this.#loggedFailures.delete(CLUSTER_CHANGES);
    } catch (err) {
      this.#logOnce(
        CLUSTER_CHANGES,
        { err },
        "changes of the cluster's networks could not be applied; retrying",
      );
    }

    clearTimeout(this.#retry);
    if (!isDone && !this.#isClosed)
      this.#retry = setTimeout(() => void this.#followAll(), this.#options.retryMs ?? RETRY_MS);
  }

  #logOnce(key: string, fields: object, message: string): void {
    if (!this.#loggedFailures.has(key)) this.#options.log.error(fields, message);
    this.#loggedFailures.add(key);
  }

  /**
   * Disconnects the networks that were removed or that this host may no longer use, applies changed VNIs, and
   * opens the TAPs that waited for their network. With `joinAll` it attaches all networks. Returns false if
   * work is left.
   */
  async #follow(): Promise<boolean> {
    const { definitions, joined, reconciler, log } = this.#options;
    const gone: JoinedNetwork[] = [];
    for (const network of joined.list()) {
      if (network.isConfigured) continue;

      const definition = definitions.find(network.id);
      if (definition === undefined) {
        // A network from another host's configuration exists only while that host does.
        if (definitions.isGone(network.id)) gone.push(network);
      } else if (!this.role.mayUse(definition.name)) gone.push(network);
      else if (joined.follow(network.index, definition))
        log.info({ network: definition.name, vni: definition.vni }, 'the VNI of a network has changed');
    }

    this.#restoreWaiting();
    reconciler.setVniResolver(vniResolverOf(definitions.resolution));
    joined.announce();
    joined.updateTracked();
    this.#followOptions();

    const results = await Promise.all(gone.map((network) => this.#disconnect(network)));
    if (this.#options.joinAll) this.#attachAll();
    return this.#joinPermanent() && results.every(Boolean);
  }

  #permanent(): NetworkDefinition | undefined {
    const { permanent, definitions } = this.#options;
    return permanent === undefined ? undefined : definitions.find(permanent);
  }

  /** Returns false if the join must be tried again. */
  #joinPermanent(): boolean {
    const definition = this.#permanent();
    try {
      if (definition !== undefined && !this.#isClosed) this.#join(definition);
      this.permanentFailure = undefined;
    } catch (err) {
      if (this.permanentFailure === undefined)
        this.#options.log.error({ err, network: definition!.name }, 'a network cannot be joined; retrying');
      this.permanentFailure = err as Error;
    }

    return this.permanentFailure === undefined;
  }

  /**
   * The guard, the gateway and published ports depend on the options of a network, which are among its
   * labels.
   */
  #followOptions(): void {
    const before = this.#labels;
    this.#labels = new Map(this.list().map(({ id, labels }) => [id, JSON.stringify(labels)]));

    const isChanged = [...this.#labels].some(([id, labels]) => (before.get(id) ?? labels) !== labels);
    if (isChanged) this.#options.joined.optionsChanged();
  }

  #restoreWaiting(): void {
    const waiting = this.#taps.waiting.filter((stored) => this.#restoreOrKeepWaiting(stored));
    if (waiting.length < this.#taps.waiting.length) this.#taps.waiting = waiting;
  }

  /** Returns true while the TAP's network is unknown or cannot be joined. */
  #restoreOrKeepWaiting(stored: StoredTap): boolean {
    const { network: id, tap } = stored;
    const { definitions, ports, log } = this.#options;
    if (definitions.isGone(id) || definitions.isDenied(id)) {
      const why = definitions.isGone(id)
        ? 'its network was removed while this host was down'
        : 'this host may no longer use its network';
      log.warn({ tap }, `removing an interface, because ${why}`);
      ports
        .removeLeftover(tap)
        .catch((err: unknown) => log.warn({ err, tap }, 'an interface could not be removed'));
      return false;
    }

    const definition = definitions.find(id);
    if (definition === undefined) return true;

    let network: JoinedNetwork | undefined;
    try {
      network = this.#join(definition);
      this.#taps.restore(network, stored);
    } catch (err) {
      this.#logOnce(`restore ${tap}`, { err, tap }, 'an interface of an earlier run could not be restored');
    }
    return network === undefined;
  }

  /**
   * Removes the interfaces of a lost network, and continues after failures. Returns false if an interface is
   * left.
   */
  #disconnect({ id, index, name, vni }: JoinedNetwork): Promise<boolean> {
    return this.#queue.run(id, async () => {
      const { log, joined } = this.#options;
      if (joined.byIndex(index)?.id !== id) return true;

      const endpoints = this.#usersOf(index);
      const tap = this.#taps.tapOf(index);
      const hasInterfaces = endpoints.length > 0 || tap !== undefined;
      if (hasInterfaces && !this.#loggedFailures.has(id)) {
        const fields = { network: name, vni, count: endpoints.length, ...(tap !== undefined && { tap }) };
        const what = this.role.mayUse(name) ? 'a network was removed' : 'this worker has lost a network';
        log.warn(fields, `${what}; removing its interfaces on this host`);
        this.#loggedFailures.add(id);
      }

      let isDone = true;
      for (const user of endpoints) {
        const isRemoved = await this.#removeInterface(name, user.tap, () => user.disconnect());
        if (!isRemoved) isDone = false;
      }
      if (tap !== undefined) {
        const isRemoved = await this.#removeInterface(name, tap, () => this.#taps.close(index));
        if (!isRemoved) isDone = false;
      }

      if (isDone) this.#loggedFailures.delete(id);
      this.#leaveIfUnused(index);
      return isDone;
    });
  }

  async #removeInterface(network: string, tap: string, work: () => Promise<void>): Promise<boolean> {
    const key = `cut ${tap}`;
    try {
      await work();
      this.#loggedFailures.delete(key);
      return true;
    } catch (err) {
      this.#logOnce(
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
      if (!this.role.mayUse(name)) continue;
      if (this.joinedAs(id)?.tap !== undefined || optionOf(definition, 'policy') !== 'off') continue;

      try {
        this.#attach(definition, tapFor(definition, undefined), false);
        this.#loggedFailures.delete(id);
      } catch (err) {
        this.#logOnce(
          id,
          { err, network: name, vni },
          'a network cannot be joined for the setting "join-all"',
        );
      }
    }
  }

  #join(definition: NetworkDefinition): JoinedNetwork {
    this.role.checkUse(definition.name);
    const known = this.joinedAs(definition.id);
    if (known !== undefined) return known;

    const joined = this.#options.joined.join(definition);
    // The host that created the network could check for overlaps only with its own routes.
    logOverlaps(definition, this.#options.log);
    return joined;
  }

  /**
   * The joined network with this ID or name. A configured network may also exist as a created one, under
   * another ID.
   */
  joinedAs(id: string): JoinedNetwork | undefined {
    const { definitions, joined } = this.#options;
    const found = joined.get(id);
    if (found !== undefined) return found;

    const resolved = definitions.resolve(id);
    if (resolved === undefined) return undefined;

    const ids = new Set([resolved.id, ...resolved.aliases]);
    return joined.list().find((network) => ids.has(network.id));
  }

  #leaveIfUnused(index: number): void {
    if (this.#taps.has(index) || this.#users.has(index)) return;

    const permanent = this.#permanent();
    const isPermanent = permanent !== undefined && this.joinedAs(permanent.id)?.index === index;
    if (!isPermanent) this.#options.joined.leave(index);
  }
}

function notAttached(name: string, joinedNetwork: JoinedNetwork | undefined): OverlaydError {
  const isConfigured = joinedNetwork?.isConfigured === true;
  return new OverlaydError('OVL_NETWORK_NOT_ATTACHED', `network "${name}" is not attached on this host`, {
    hint: isConfigured
      ? `This network comes from the configuration, or is the default network. Change ${setting('networks')} instead.`
      : '"overlayd networks ls" lists the TAPs.',
  });
}
