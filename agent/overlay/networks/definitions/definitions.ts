/**
 * Maintains the cluster's network definitions on this host. It gives the protocol object
 * (proto/networks/keeper.ts) its timer, file and log, and runs the operator's commands on it. joined.ts
 * attaches this host to networks.
 */
import { randomBytes } from 'node:crypto';
import type { Survey } from '../../../../proto/networks/admission.ts';
import { withoutTimes } from '../../../../proto/networks/change-times.ts';
import type { RulesMark } from '../../../../proto/networks/change-times.ts';
import { expectedProtections } from '../../../../proto/networks/fixed-protections.ts';
import { NetworkKeeper } from '../../../../proto/networks/keeper.ts';
import type { Merge } from '../../../../proto/networks/keeper.ts';
import {
  distinctLabels,
  lastOptionLabels,
  lastProtections,
} from '../../../../proto/networks/last-protection.ts';
import { RESTORED_OPTIONS } from '../../../../proto/networks/options.ts';
import type { InheritedOption } from '../../../../proto/networks/options.ts';
import { lostProtectionText } from '../../../../proto/networks/protections.ts';
import type { FixedProtection } from '../../../../proto/networks/protections.ts';
import type { SavedNetworks } from '../../../../proto/networks/registry.ts';
import type {
  ConfiguredNetwork,
  HostUse,
  NetworkResolution,
  ResolvedNetwork,
} from '../../../../proto/networks/resolve.ts';
import { reservedSubnets } from '../../../../proto/networks/reserved-subnets.ts';
import { subnetsOf, originOf } from '../../../../proto/networks/resolve.ts';
import { missedOptionLabels } from '../../../../proto/networks/successors.ts';
import type { PolicyMode } from '../../../../proto/policy/declared.ts';
import { firstAddress } from '../../../../proto/prefix.ts';
import { TABLE } from '../../../../proto/state/interface.ts';
import type { StateChange, StateNode } from '../../../../proto/state/interface.ts';
import { hlcMs } from '../../../../proto/state/records/hlc.ts';
import type { GoneNetwork } from '../../../../proto/state/values/network-gone.ts';
import type { MadeNetwork } from '../../../../proto/state/values/network.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { Log } from '../../../platform/base/log.ts';
import { setting } from '../../../platform/base/setting.ts';
import { Signal } from '../../../platform/base/signal.ts';
import { DEFAULT_NETWORK } from '../../../platform/config/networks.ts';
import type { StateFile } from '../../../platform/store/state-file.ts';
import type { ClusterHosts } from '../cluster-hosts.ts';
import type { ProtectionFile } from '../protections/protection-file.ts';
import type { NetworkRemoval, NetworkUse } from '../schemas.ts';
import { ConflictReporter } from './conflicts.ts';
import { checkEncryption, encryptedMtu } from '../protections/encryption.ts';
import { checkEgressHosts } from '../protections/egress-hosts.ts';
import { egressHostsOf } from '../egress-via.ts';
import { gatewayObstacle, listSubnets, needsHostGateway } from '../host-gateway.ts';
import { inherit } from '../protections/inheritance.ts';
import type { OptionChange } from '../protections/inheritance.ts';
import type { NetworkDefinition, NetworkSpec, Networks } from '../interface.ts';
import { networkNotFound } from '../not-found.ts';
import { logOverlaps, overlapText } from '../subnets/route-overlaps.ts';
import { checkSpec, refuseDifferent, withoutComparedDefaults } from '../network-spec.ts';
import type { SpecLimits } from '../network-spec.ts';
import { onlyConfirms, optionOf, setsOptions } from '../options.ts';
import type { Labels, NetworkUpdate } from '../options.ts';
import { OwnRole } from '../own-role.ts';
import type { OwnSubnets } from '../subnets/own-subnets.ts';
import { RecordTimer } from '../record-timer.ts';
import { describeRefused, olderFirst, selectTracked, routingOf } from '../subnets/routing.ts';
import type { Routing } from '../subnets/routing.ts';
import type { UncountedEndpoints } from '../subnets/uncounted-endpoints.ts';
import type { StoredUses } from './stored-uses.ts';
import { routedPrefixes } from '../subnets/choice.ts';
import { isChange, updatedRecord } from './update.ts';
import { inUseError, useOf, withCounts } from './uses.ts';
import type { EndpointCounts } from './uses.ts';

export interface DefinitionsOptions {
  readonly self: string;
  readonly state: StateNode;
  readonly limits: SpecLimits;
  readonly file: StateFile<SavedNetworks | undefined>;
  readonly ownSubnets?: Pick<OwnSubnets, 'add'>;
  /** Whether a new network is encrypted if its request does not say. Throws OverlaydError. */
  readonly isEncryptedByDefault?: () => boolean;
  /** Whether this host opens mesh ports. */
  readonly isIngress?: boolean;
  readonly storedUses?: Pick<StoredUses, 'absent' | 'note' | 'unknownHosts' | 'beginAt'>;
  readonly uncounted?: Pick<UncountedEndpoints, 'addTo'>;
  readonly protections?: ProtectionFile;
  readonly hosts?: ClusterHosts;
  readonly log: Log;
}

/** An option that the network of this name lacks, with the labels that stored it in a removed network. */
export interface LostOption {
  readonly name: string;
  readonly key: InheritedOption;
  readonly labels: Labels;
}

/** Why a host tracks a network: to read its records, or to open mesh ports without the option `mesh`. */
type Purpose = 'reading' | 'ports';

const ID_BYTES = 16;
const HOST_TABLES = new Set<number>([TABLE.vtep, TABLE.interest, TABLE.admission, TABLE.reservedSubnets]);
const UNRELATED_TABLES = new Set<number>([TABLE.range, TABLE.rangeReplica, TABLE.keyring]);
const SHORT_ID_MIN = 8;
const USE_CREATED = 'Use a network created with "overlayd networks create" or "docker network create".';
const ENCRYPT_CONFIGURED =
  'Add "encrypted" to the network in the configuration of each host and restart overlayd, or use a network from "overlayd networks create".';

export class NetworkDefinitions implements Pick<Networks, 'list' | 'find' | 'isGone' | 'changed'> {
  readonly role: OwnRole;
  /** The list of networks, or this host's right to use them, has changed. */
  readonly changed = new Signal();
  /** The networks, their conflicts or the hosts that use them may have changed. */
  readonly resolved = new Signal();
  /** This host has created a network whose request asked for less protection than its predecessor had. */
  readonly inherited = new Signal<{ network: NetworkDefinition; changes: readonly OptionChange[] }>();
  /** This host has accepted an update, which may have changed nothing. */
  readonly updated = new Signal<{ network: NetworkDefinition; update: NetworkUpdate }>();
  readonly merged = new Signal<Merge>();
  /** The IDs of the networks that were requested for each purpose. */
  readonly #requested: Record<Purpose, ReadonlySet<string>> = { reading: new Set(), ports: new Set() };
  /** The merges of the running step. */
  readonly #merges: Merge[] = [];
  readonly #options: DefinitionsOptions;
  readonly #keeper: NetworkKeeper;
  readonly #reporter: ConflictReporter;
  readonly #timer: RecordTimer<SavedNetworks>;
  readonly #newIds = new Set<string>();
  #signalledState = '';
  #routing: { readonly of: NetworkResolution; readonly routing: Routing } | undefined;

  constructor(options: DefinitionsOptions) {
    this.#options = options;
    const { self, state, file, log } = options;
    this.role = new OwnRole(options);
    this.#reporter = new ConflictReporter(log);

    this.#keeper = new NetworkKeeper(monotonicMs(), {
      self,
      state,
      wall: () => state.clock.read(),
      saved: file.read(),
      routes: routedPrefixes,
      onNewSubnet: (id) => this.#newIds.add(id),
      keep: (networks, timing) => this.#timer.keep(networks, timing),
      isStored: () => this.#timer.isStored,
      absentUses: (uses) => options.storedUses?.note(uses) ?? [],
      onMerge: (merge) => this.#merges.push(merge),
    });

    const afterStep = (): void => this.#afterStep();
    this.#timer = new RecordTimer({ protocol: this.#keeper, file, subject: 'networks', afterStep, log });
    this.#timer.step();
  }

  /** Call when the live hosts may have changed, or records of which `handleChanges` was not told. */
  touch(): void {
    this.#keeper.removals.noteUnread();
    this.#timer.stepSoon();
  }

  handleChanges(changes: readonly StateChange[]): void {
    for (const { table, keyHex } of changes) {
      if (table === TABLE.networkGone) this.#keeper.removals.note(keyHex);
      // The key of a created network is its ID. Each host announces its configured ones by name.
      const isOfHost = table === TABLE.network ? keyHex.length !== 2 * ID_BYTES : HOST_TABLES.has(table);
      if (isOfHost) this.#timer.stepLater(this.#options.state.interested(0).length);
      else if (!UNRELATED_TABLES.has(table)) this.#timer.stepSoon();
    }
  }

  /** Reads the records at once. */
  refresh(): void {
    this.#keeper.removals.noteUnread();
    this.#timer.step();
  }

  get resolution(): NetworkResolution {
    return this.#keeper.resolution;
  }

  get routing(): Routing {
    const { resolution } = this;
    if (this.#routing?.of !== resolution) this.#routing = { of: resolution, routing: routingOf(resolution) };
    return this.#routing.routing;
  }

  /** Whether the network is routed, so that its containers reach those of other routed networks. */
  isRouted(id: string): boolean {
    return this.routing.networks.some((network) => network.id === id || network.aliases.includes(id));
  }

  /** Replaces the networks that are tracked for this purpose. Call `joined.updateTracked` afterwards. */
  requestTracking(purpose: Purpose, ids: readonly string[]): void {
    this.#requested[purpose] = new Set(ids);
  }

  /** The networks that this host may use and that have `--opt mesh` or a published service, oldest first. */
  get mesh(): readonly ResolvedNetwork[] {
    const isPublished = (network: ResolvedNetwork): boolean =>
      [network.id, ...network.aliases].some((id) => this.#requested.ports.has(id)) &&
      gatewayObstacle(definitionOf(network)) === undefined;
    return this.#granted(this.resolution.networks)
      .filter((network) => optionOf(originOf(network) ?? {}, 'mesh') || isPublished(network))
      .sort(olderFirst);
  }

  /**
   * Selects the networks that this host tracks without being attached to them. See `selectTracked` in
   * routing.ts for the parameters.
   */
  selectTracked(
    attachedIds: ReadonlySet<string>,
    trackedIds: ReadonlySet<string>,
    most: number,
  ): { readonly tracked: readonly NetworkDefinition[]; readonly untracked: readonly NetworkDefinition[] } {
    const served = this.#granted([...this.resolution.networks, ...this.resolution.apart]).filter((network) =>
      egressHostsOf(originOf(network)?.labels).includes(this.#options.self),
    );
    const mesh = this.#options.isIngress === true ? this.mesh : [];
    const viewed = this.#granted([...this.#requested.reading].flatMap((id) => this.resolve(id) ?? []));
    const wanted = [...served, ...mesh, ...viewed];

    const routing = { ...this.routing, networks: this.#granted(this.routing.networks) };
    const uses = this.#options.uncounted?.addTo(this.uses) ?? this.uses;
    const { tracked, untracked } = selectTracked(routing, attachedIds, trackedIds, uses, most, wanted);
    return { tracked: tracked.map(definitionOf), untracked: untracked.map(definitionOf) };
  }

  list(): NetworkDefinition[] {
    return this.resolution.networks.map(definitionOf);
  }

  /**
   * Includes the networks that have lost their name in a conflict. Their containers keep running and
   * restarting.
   */
  all(): NetworkDefinition[] {
    return [...this.list(), ...this.resolution.apart.map(definitionOf)];
  }

  find(nameOrId: string): NetworkDefinition | undefined {
    const found = this.resolve(nameOrId);
    return found && definitionOf(found);
  }

  /** The number of times that a network was refused because this host's registry was full. */
  get refusedCount(): number {
    return this.#keeper.registry.counters().get('networks-full') ?? 0;
  }

  /** Whether the network was removed from the cluster, or set aside when this host joined it. */
  isGone(id: string): boolean {
    return this.#keeper.registry.isGone(id);
  }

  /** Whether this host is a worker that may not use the network. False for an unknown one. */
  isDenied(id: string): boolean {
    const network = this.role.isWorker ? this.resolve(id) : undefined;
    return network !== undefined && !this.role.mayUse(network.value.name);
  }

  /** During `changed`: whether this host has just created the network, or has chosen a new subnet for it. */
  isNew(id: string): boolean {
    return this.#newIds.has(id);
  }

  reservedSubnets(): string[] {
    return reservedSubnets(this.#options.state);
  }

  /** The removed networks of this name. */
  removalsOf(name: string): readonly GoneNetwork[] {
    return this.#keeper.registry.removalsOf(name);
  }

  /** The created networks, including aliases. */
  created(): MadeNetwork[] {
    return [...this.#keeper.registry.made.values()];
  }

  saved(): SavedNetworks {
    return this.#keeper.registry.saved();
  }

  unannounced(): ReturnType<NetworkKeeper['unannounced']> {
    return this.#keeper.unannounced();
  }

  configured(): ConfiguredNetwork[] {
    return this.#keeper.configured();
  }

  /** Call when a cluster admits this host. Throws OverlaydError. */
  yieldTo(survey: Survey): void {
    this.noteAdmission(survey);
    this.#keeper.yieldTo(monotonicMs(), survey);
    this.#timer.afterCommand();
  }

  /** A member that is absent now may use any of the cluster's networks, unknown to this host. */
  noteAdmission({ networks }: Survey): void {
    this.#options.storedUses?.beginAt(Math.max(0, ...networks.map(({ made }) => hlcMs(made?.hlc ?? 0n))));
  }

  /** Hides networks that no other host knows. Throws OverlaydError. */
  setAside(ids: ReadonlySet<string>): void {
    this.#keeper.setAside(monotonicMs(), ids);
    this.#timer.afterCommand();
  }

  /**
   * Records with each network the version of its stored rules that this host has, unless that version is
   * older.
   */
  markRules(markOf: (name: string) => RulesMark | undefined): void {
    if (!this.role.isWorker && this.#keeper.markRules(markOf)) this.#timer.step();
  }

  /** Finds a network by name, or else by its ID or a unique prefix of it. */
  resolve(nameOrId: string): ResolvedNetwork | undefined {
    const { networks, apart } = this.resolution;
    const named = networks.find(({ value }) => value.name === nameOrId);
    if (named !== undefined || nameOrId.length < SHORT_ID_MIN) return named;

    const wanted = nameOrId.toLowerCase();
    const found = [...networks, ...apart].filter(({ id, aliases }) =>
      [id, ...aliases].some((known) => known.startsWith(wanted)),
    );
    return found.length === 1 ? found[0] : undefined;
  }

  /** Like `resolve`, but throws OverlaydError with exit code 5 for an unknown network. */
  mustResolve(nameOrId: string): ResolvedNetwork {
    const found = this.resolve(nameOrId);
    if (found !== undefined) return found;

    const names = this.resolution.networks.map(({ value }) => value.name);
    throw networkNotFound(nameOrId, names);
  }

  /**
   * The network for a new container. Throws OverlaydError if it is unknown, or if the name also belongs to a
   * network with a protection that this one lacks: the container may have been on that network before.
   */
  forContainer(nameOrId: string): NetworkDefinition {
    const network = this.mustResolve(nameOrId);
    const definition = definitionOf(network);
    const { name } = definition;
    this.role.checkUse(name);

    // The configuration of this host decides what a name means on it.
    if (name !== nameOrId || network.definers.includes(this.#options.self)) return definition;

    for (const { reason, owner, rejected } of this.resolution.conflicts) {
      const isRival = reason === 'same-name' && rejected.name === name;
      const lost = isRival ? lostProtectionText(rejected, definition) : undefined;
      if (lost === undefined) continue;

      throw new OverlaydError(
        'OVL_NETWORK_AMBIGUOUS',
        `two networks have the name "${name}", and only that of ${owner} is ${lost}`,
        { hint: '"overlayd doctor" shows the fix. Until then, use an ID from "overlayd networks ls".' },
      );
    }

    return definition;
  }

  /** The policy mode of the network that `create` would return. Throws OverlaydError. */
  modeFor(spec: NetworkSpec): PolicyMode {
    return optionOf(this.find(spec.name) ?? this.#inherit(spec).request, 'policy');
  }

  /** `beforeStoring` runs if the network is new and valid, and may throw to prevent it. */
  create(given: NetworkSpec, beforeStoring?: () => void): NetworkDefinition {
    const spec = withoutComparedDefaults(given);
    checkSpec(spec, this.#options.limits);
    this.refresh();

    const standing = this.find(spec.name);
    if (standing !== undefined) {
      refuseDifferent(given, standing);
      if (spec.isRestored !== true) this.confirmSubnets(listSubnets(spec));
      return standing;
    }

    const { network, changes } = this.#planCreation(spec);
    try {
      beforeStoring?.();
      if (spec.isRestored !== true)
        this.confirmSubnets([network.subnet, network.made.subnet6].filter(Boolean));
      this.#keeper.make(monotonicMs(), network);
    } catch (cause) {
      if (!(cause instanceof RangeError)) throw cause;
      throw new OverlaydError(
        'OVL_NETWORK_LIMIT',
        `network "${spec.name}" cannot be created: ${cause.message}`,
        {
          hint: 'Remove unused networks: "overlayd networks inspect NAME" shows which hosts use a network.',
          cause,
        },
      );
    }
    this.#timer.afterCommand();

    const made = definitionOf(this.mustResolve(spec.name));
    if (changes.length > 0) this.inherited.emit({ network: made, changes });
    logOverlaps(made, this.#options.log);
    for (const refused of this.routing.refused) {
      if (refused.network.id !== made.id) continue;
      this.#options.log.warn({ network: made.name }, overlapText(describeRefused(refused)));
    }

    return made;
  }

  /** The network that `create` would return. Stores nothing, and throws what `create` would throw. */
  previewCreation(given: NetworkSpec): NetworkDefinition {
    const spec = withoutComparedDefaults(given);
    checkSpec(spec, this.#options.limits);
    this.refresh();

    const standing = this.find(spec.name);
    if (standing === undefined) return definitionOfRecord(this.#planCreation(spec).network);

    refuseDifferent(given, standing);
    return standing;
  }

  /** Throws OverlaydError. */
  #planCreation(spec: NetworkSpec): { network: MadeNetwork; changes: readonly OptionChange[] } {
    if (this.role.isWorker) {
      // The command has no flag that adds a chosen IPv4 subnet to a given IPv6 one.
      const subnet = spec.subnet ?? (spec.isDualStack ? this.#keeper.chooseSubnet(spec.name) : undefined);
      this.role.checkCreate({ ...spec, ...(subnet !== undefined && { subnet }) });
    }
    if (spec.isRestored !== true && this.#options.hosts) checkEgressHosts(spec, [], this.#options.hosts);

    const { request, changes } = this.#inherit(spec);
    // The default for encryption applies only to new networks. Encryption lowers the largest MTU, so the
    // check is repeated.
    const encrypted = request.encrypted ?? this.#options.isEncryptedByDefault?.() ?? false;
    const complete = { ...request, encrypted };
    checkSpec({ ...complete, labels: withoutTimes(request.labels ?? {}) }, this.#options.limits);

    return { network: this.#newNetwork(complete), changes };
  }

  /** Throws OverlaydError. */
  confirmSubnets(subnets: readonly string[]): void {
    this.#options.ownSubnets?.add(subnets, () => this.all().flatMap(listSubnets));
  }

  /**
   * Changes options of a network on all hosts. `agreed` is a record that all hosts are known to have: if that
   * has the values already, nothing is written. Throws OverlaydError, and then nothing has changed.
   */
  update(nameOrId: string, update: NetworkUpdate, agreed?: MadeNetwork): NetworkDefinition {
    this.#timer.step();
    this.checkUpdate(nameOrId, update);

    const keepsRecord = onlyConfirms(update) || this.role.isWorker;
    const network = keepsRecord
      ? definitionOf(this.mustResolve(nameOrId))
      : this.#update(nameOrId, update, agreed);
    if (update.confirm === true) this.#confirmLosses(network.name);

    this.updated.emit({ network, update });
    return network;
  }

  /** Throws OverlaydError on a worker, unless the update would change nothing for other hosts. */
  checkUpdate(nameOrId: string, update: NetworkUpdate): void {
    if (!this.role.isWorker) return;

    const network = definitionOf(this.mustResolve(nameOrId));
    const { name } = network;
    const confirms = update.confirm === true && this.#keeper.unconfirmedRemovals(name).length > 0;
    if (confirms || network.createdBy === '' || isChange(network, update))
      this.role.checkAdministrator(`change network "${name}"`);
  }

  /** The fixed protections that removed networks expect of the existing ones, by name. */
  expectedProtections(): Map<string, FixedProtection[]> {
    return new Map(
      this.resolution.networks.flatMap(({ value: { name } }) => {
        // An update can encrypt a network while a host that is cut off removes it and its successors.
        const expected = expectedProtections(this.#predecessorLabels(name).all);
        return expected.length === 0 ? [] : [[name, expected]];
      }),
    );
  }

  /** The options of removed networks that could not be restored on the existing ones. */
  lostOptions(): LostOption[] {
    return this.resolution.networks.flatMap(({ made, definers }) => {
      if (made === undefined || definers.length > 0) return [];

      return RESTORED_OPTIONS.flatMap((key) => {
        const labels = missedOptionLabels(made, this.removalsOf(made.name), key);
        return labels === undefined ? [] : { name: made.name, key, labels };
      });
    });
  }

  #confirmLosses(name: string): void {
    this.#keeper.confirmLosses(monotonicMs(), name);
    this.#options.protections?.forget(name);
    this.#options.log.info({ network: name }, 'the protections of a network were confirmed');
    this.#timer.afterCommand();
  }

  #update(nameOrId: string, update: NetworkUpdate, agreed: MadeNetwork | undefined): NetworkDefinition {
    const network = this.mustResolve(nameOrId);
    const definition = definitionOf(network);
    const record = createdRecord(network, update);

    const hasLostOption = (): boolean => this.lostOptions().some(({ name }) => name === definition.name);
    const isAgreed = record === agreed && !hasLostOption();
    const isRedundant = !isChange(definition, update) && (!setsOptions(update) || isAgreed);
    if (isRedundant) return definition;

    const next = this.#nextRecord(network, update);
    this.#keeper.revise(monotonicMs(), next);
    this.#options.log.info({ network: definition.name }, 'the options of a network were set');
    this.#timer.afterCommand();
    return definitionOf(this.mustResolve(network.id));
  }

  /** The network that `update` would return. Stores nothing, and throws what `update` would throw. */
  previewUpdate(nameOrId: string, update: NetworkUpdate): NetworkDefinition {
    this.checkUpdate(nameOrId, update);
    return definitionOfRecord(this.#nextRecord(this.mustResolve(nameOrId), update));
  }

  /** Throws OverlaydError. */
  #nextRecord(network: ResolvedNetwork, update: NetworkUpdate): MadeNetwork {
    const definition = definitionOf(network);

    let record = createdRecord(network, update);
    if (update.encrypted === true && !record.encrypted) {
      const mtu = encryptedMtu(record.mtu, this.#options.limits.largestMtu(true));
      checkEncryption(definition, mtu, update, this.routing);
      record = { ...record, encrypted: true, mtu };
    }

    const wallMs = this.#options.state.clock.read();
    const next = updatedRecord(definition, record, update, wallMs);
    if (update.egressVia !== undefined && this.#options.hosts) {
      const attached = this.usesOf(network).map(({ host }) => host);
      checkEgressHosts({ name: next.name, labels: next.made.labels }, attached, this.#options.hosts);
    }

    return next;
  }

  /** `counts` only makes the result and the refusal exact. The records decide. */
  remove(nameOrId: string, force: boolean, counts?: EndpointCounts): NetworkRemoval {
    const network = this.checkRemoval(nameOrId, force, counts);
    const { name } = network.value;
    const cut = withCounts(this.usersOf(network), counts);

    this.#keeper.remove(monotonicMs(), [network.id, ...network.aliases], name);
    this.#options.log.info({ network: name, vni: network.value.vni }, 'network removed');
    this.#timer.afterCommand();
    return { name, id: network.id, cut };
  }

  /** Returns the network if it can be removed. Throws OverlaydError. */
  checkRemoval(nameOrId: string, force: boolean, counts?: EndpointCounts): ResolvedNetwork {
    this.#timer.step();
    const network = this.mustResolve(nameOrId);
    const { name } = network.value;
    this.role.checkAdministrator(`remove network "${name}"`);

    if (network.definers.length > 0) {
      const hosts = network.definers.join(', ');
      const byDefault =
        name === DEFAULT_NETWORK
          ? ` A host without that setting has this network by default; there, set ${setting('networks', '[]')}.`
          : '';
      throw new OverlaydError(
        'OVL_NETWORK_CONFIGURED',
        `network "${name}" is in the configuration of ${hosts}`,
        {
          hint: `On each of these hosts, stop its containers, remove it from the setting "networks", and reload or restart overlayd.${byDefault}`,
        },
      );
    }

    const used = withCounts(this.usersOf(network), counts);
    const unseen = this.#options.storedUses?.unknownHosts(hlcMs(originOf(network)!.hlc)) ?? [];
    const unknown = unseen.filter((host) => this.role.mayUse(name, host));
    if (used.length + unknown.length > 0 && !force) throw inUseError(name, used, unknown);

    return network;
  }

  /** The interest records of all hosts that are present. */
  get uses(): readonly HostUse[] {
    return this.#keeper.uses;
  }

  /** Whether a host has containers or a TAP on the network, or has it in its configuration. */
  isInUse(id: string): boolean {
    const network = this.resolve(id);
    return network !== undefined && network.definers.length + this.usersOf(network).length > 0;
  }

  /** The hosts that have containers on the network, or a TAP that an operator attached. */
  usersOf(network: ResolvedNetwork): NetworkUse[] {
    return this.usesOf(network).filter(({ endpoints = 0, attached }) => endpoints > 0 || attached);
  }

  /** The hosts that are attached to the network, including absent ones, sorted by name. */
  usesOf({ id, aliases, value, definers }: ResolvedNetwork): NetworkUse[] {
    const ids = new Set([id, ...aliases]);
    const isUseOfNetwork = (use: HostUse): boolean => {
      if (use.isReading === true || !this.role.mayUse(value.name, use.owner)) return false;
      if (use.id !== undefined) return ids.has(use.id);
      return use.vni === value.vni && definers.includes(use.owner);
    };

    const here = this.#keeper.uses.filter(isUseOfNetwork).map((use) => useOf(use, false));
    const away = (this.#options.storedUses?.absent ?? [])
      .filter(isUseOfNetwork)
      .map((use) => useOf(use, true));
    return [...here, ...away].sort((a, b) => (a.host < b.host ? -1 : 1));
  }

  /**
   * The hosts that use this network's VNI for another network, or track the network without being attached.
   */
  otherUsersOfVni({ id, aliases, value }: ResolvedNetwork): Set<string> {
    const ids = new Set([id, ...aliases]);
    const others = this.#keeper.uses.filter((use) => {
      if (use.vni !== value.vni || use.id === undefined) return false;
      return use.isReading === true || !ids.has(use.id);
    });
    return new Set(others.map(({ owner }) => owner));
  }

  close(): void {
    this.#timer.close();
  }

  #granted(networks: readonly ResolvedNetwork[]): ResolvedNetwork[] {
    return networks.filter(({ value }) => this.role.mayUse(value.name));
  }

  #inherit(spec: NetworkSpec): ReturnType<typeof inherit> {
    const predecessors = this.#predecessorLabels(spec.name);
    return inherit(spec, predecessors, this.#options.limits.largestMtu(true));
  }

  /** The labels of the removed networks of this name. Those that this host has lost count as removed last. */
  #predecessorLabels(name: string): Record<'last' | 'all', Labels[]> {
    const removals = this.removalsOf(name);
    const last = lastProtections(removals, name).map(({ labels }) => labels);
    const restored = RESTORED_OPTIONS.map((key) => lastOptionLabels(removals, name, key));
    const lost = this.#options.protections?.lostLabelsOf(name) ?? [];

    return {
      last: [...last, ...restored, ...lost],
      all: [...distinctLabels(removals), ...lost],
    };
  }

  #newNetwork(spec: NetworkSpec): MadeNetwork {
    const { name, vni, subnet6, labels = {} } = spec;
    const taken = vni === undefined ? undefined : this.#nameWithVni(vni);
    if (taken !== undefined) {
      throw new OverlaydError('OVL_VNI_TAKEN', `VNI ${vni} is already used by network "${taken}"`, {
        hint: 'Choose another VNI, or omit --vni.',
      });
    }

    const encrypted = spec.encrypted ?? false;
    const choosesSubnet = spec.subnet === undefined && subnet6 === undefined;
    const addsIpv4Subnet = spec.subnet === undefined && spec.isDualStack === true;
    const subnet =
      choosesSubnet || addsIpv4Subnet
        ? this.#choose('subnet', this.#keeper.chooseSubnet(name), '--subnet')
        : (spec.subnet ?? '');

    // If the hosts must be the gateway, the record names their address, and the subnet is never renumbered.
    const isGateway = needsHostGateway({ labels });
    const gatewayIn = (cidr: string): string => (isGateway ? firstAddress(cidr) : '');

    return {
      name,
      vni: vni ?? this.#choose('VNI', this.#keeper.chooseVni(name), '--vni'),
      subnet,
      gateway: spec.gateway ?? gatewayIn(subnet),
      mtu: spec.mtu ?? this.#options.limits.largestMtu(encrypted),
      encrypted,
      made: {
        id: randomBytes(ID_BYTES).toString('hex'),
        creator: this.#options.self,
        hlc: this.#keeper.nextHlc(),
        revision: 0,
        subnet6: subnet6 ?? '',
        gateway6: spec.gateway6 ?? gatewayIn(subnet6 ?? ''),
        internal: spec.internal ?? false,
        labels,
        chosen: { vni: vni === undefined, subnet: choosesSubnet && !isGateway, mtu: spec.mtu === undefined },
      },
    };
  }

  #choose<T>(what: string, chosen: T | undefined, flag: string): T {
    if (chosen !== undefined) return chosen;
    throw new OverlaydError('OVL_NETWORK_POOL_EMPTY', `no free ${what} is left`, {
      hint: `Specify one with ${flag}, or remove unused networks.`,
    });
  }

  #nameWithVni(vni: number): string | undefined {
    const { networks, apart } = this.resolution;
    return [...networks, ...apart].find(({ value }) => value.vni === vni)?.value.name;
  }

  #afterStep(): void {
    this.#reporter.check(this.resolution);
    this.#options.protections?.follow(this.#keeper.registry);
    for (const merge of this.#merges.splice(0)) this.merged.emit(merge);
    this.resolved.emit();

    const now = JSON.stringify([this.all(), this.role.networks]);
    if (now === this.#signalledState) return this.#newIds.clear();

    this.#signalledState = now;
    this.changed.emit();
    this.#newIds.clear();
  }
}

/** The record that an update changes. Throws OverlaydError for a configured network, which has none. */
function createdRecord({ made, definers, value }: ResolvedNetwork, update: NetworkUpdate): MadeNetwork {
  if (made !== undefined && definers.length === 0) return made;

  throw new OverlaydError(
    'OVL_NETWORK_CONFIGURED',
    `network "${value.name}" is defined in the configuration of ${definers.join(', ')}, which does not support these options`,
    { hint: update.encrypted ? ENCRYPT_CONFIGURED : USE_CREATED },
  );
}

function definitionOfRecord(record: MadeNetwork): NetworkDefinition {
  return definitionOf({ id: record.made.id, value: record, made: record });
}

export function definitionOf({
  id,
  value,
  made,
}: Pick<ResolvedNetwork, 'id' | 'value' | 'made'>): NetworkDefinition {
  const { ipv4, ipv6 } = subnetsOf(value);
  const origin = value.made ?? made?.made;

  const isIpv6Gateway = value.gateway.includes(':');
  const secondGateway = value.made?.gateway6 ?? value.gateway6 ?? '';
  const gateway = isIpv6Gateway ? '' : value.gateway;
  const gateway6 = isIpv6Gateway ? value.gateway : secondGateway;

  return {
    id,
    name: value.name,
    vni: value.vni,
    ...(ipv4 !== undefined && { subnet: ipv4 }),
    ...(ipv6 !== undefined && { subnet6: ipv6 }),
    ...(gateway !== '' && { gateway }),
    ...(gateway6 !== '' && { gateway6 }),
    mtu: value.mtu,
    encrypted: value.encrypted,
    internal: origin?.internal ?? false,
    labels: withoutTimes(origin?.labels ?? {}),
    createdBy: origin?.creator ?? '',
  };
}
