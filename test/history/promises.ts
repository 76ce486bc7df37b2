/** Checks the promises of docs/internals/promises.md, with the same deadlines. */
import { isDeepStrictEqual } from 'node:util';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { UPDATABLE_KEYS, optionOf } from '../../agent/overlay/networks/options.ts';
import type { Labels } from '../../agent/overlay/networks/options.ts';
import { withoutTimes } from '../../proto/networks/change-times.ts';
import { egressSetKey } from '../../proto/policy/rows.ts';
import { cidrContains, cidrsOverlap } from '../../proto/prefix.ts';
import { includesNetwork } from '../../proto/state/grant.ts';
import type { Line } from '../agent/recording-log.ts';
import { mayShareAddresses } from './exceptions.ts';
import type { Daemon, Host } from './host.ts';
import { SPREAD_MS } from './knowledge.ts';
import type { Process } from './process.ts';
import type { Container, Holding, Network, Refusal, World } from './world.ts';

export const NETWORKS = ['red', 'blue', 'green'];

/** Every container has this alias. */
export const SERVICE = 'db';
/** The stored entry of a Compose project. */
export const PROJECT_ENTRY = 'zoo/web';

export const PROMISES = {
  unique: 'no address has two holders',
  virtual: 'a virtual IP leads to its service',
  closed: 'nothing closed opens',
  encrypted: 'encryption never ends in silence',
  diverted: 'outbound traffic leaves only via the egress hosts',
  connected: 'no running container loses its network',
  available: 'a healthy host can start a container',
  durable: 'no acknowledged change is lost',
  current: 'no command writes an outdated list in silence',
  limited: 'a worker stays within its limits',
  agreed: 'all hosts agree in the end',
} as const;

export class Broken extends Error {
  readonly promise: keyof typeof PROMISES;

  constructor(promise: keyof typeof PROMISES, detail: string) {
    super(`"${PROMISES[promise]}" is broken: ${detail}`);
    this.promise = promise;
  }
}

export function optionsIn(network: { labels?: Labels | undefined }): Record<string, string> {
  return Object.fromEntries(UPDATABLE_KEYS.map((key) => [key, `${optionOf(network, key) ?? 'default'}`]));
}

/** The refusals while two different networks have one name. */
const CONFLICT_CODES = ['OVL_NETWORK_AMBIGUOUS', 'OVL_VNI_TAKEN'];

/** So many permanent hosts have a range of a network, even if they do not use it. */
const HOSTS_WITH_RANGES = 3;

const START_MAX_MS = 25_000;
/** A host opens or closes a mesh port this soon after it has stored the change. */
const OPEN_MAX_MS = 1_000;

/** The writes in the background end this soon, even on the slowest simulated disk. */
const STORE_MAX_MS = 2_000;

const PUBLIC_IP = '198.51.100.7';

const interfaceOf = ({ host, netns }: Container) => host.machine.interfaceIn(netns);
const entryOn = ({ rules }: Daemon, network: string, entry: string) =>
  rules.get(network)?.entries.find(({ name }) => name === entry);
export const rulesOn = (daemon: Daemon, name: string): string => entryOn(daemon, name, 'db')?.allow ?? '';
export const outboundOn = (daemon: Daemon, name: string): string =>
  entryOn(daemon, name, '*')?.allowOut ?? '';
export const projectOn = (daemon: Daemon, name: string): string =>
  entryOn(daemon, name, PROJECT_ENTRY)?.name ?? '';
/** The container ports behind the mesh port of a network and its merged twins. */
export const portsOn = (daemon: Daemon, id: string): string[] =>
  daemon.servicePorts
    .list()
    .flatMap(({ network, port }) =>
      daemon.networks.open.definitions.find(network)?.id === id ? `${port}` : [],
    );
export const prefixOf = (network: string): string => `10.${60 + NETWORKS.indexOf(network)}.0`;
export const meshPortOf = (network: string): number => 8_000 + NETWORKS.indexOf(network);
const sendsUnencrypted = ({ forwarding }: Daemon, vni: number): boolean =>
  [...forwarding.reconciler.view.participants()].some(({ own }) => own.vni === vni && !own.encrypted);
const egressHostsIn = (network: { labels?: Labels | undefined }): string[] | null =>
  optionOf(network, 'egressVia').match(/(?<=@)\w+/g);
const describe = ({ name, host }: Container): string => `${name} on ${host.name}`;

export class Promises {
  readonly #world: World;
  /** The equal addresses that were allocated in two separate networks. */
  readonly #separate = new Set<string>();
  /** The networks whose removal only workers knew. Their overlaps end only after those have dropped it. */
  readonly #removedOnWorkers = new Set<Network>();
  readonly #open = new Set<Container>();
  /** The daemon that ran when each container lost its interface. */
  readonly #losses = new Map<
    Container,
    { process: Process | undefined; sinceMs: number; isStored: boolean }
  >();
  /** The first promise that was broken between two checks. */
  #broken: Broken | undefined;
  /** Since when each temporary fault has lasted. */
  #faults = new Map<string, number>();
  #faultsBefore = new Map<string, number>();
  /** The blocks of all running hosts at the last check. */
  #owned: readonly Holding[] = [];
  /** Whether two twins owned one block at the last check. */
  #haveTwinsOverlapped = false;

  constructor(world: World) {
    this.#world = world;
  }

  async check(): Promise<void> {
    this.#faultsBefore = this.#faults;
    this.#faults = new Map();

    for (const host of this.#world.hosts) this.notePolicies(host);
    for (const container of this.#world.containers) this.checkEgress(container);
    if (this.#broken !== undefined) throw this.#broken;

    this.checkAddresses();
    if (this.#haveTwinsOverlapped) await this.checkBlocks();
    for (const container of this.#world.containers) await this.#checkInterface(container);
    for (const tap of this.#world.taps) this.#checkTap(tap);
    for (const host of this.#world.hosts) {
      this.#checkChanges(host);
      const fault = this.#world.roles.faultOn(host);
      if (fault !== undefined) throw new Broken('limited', fault);
    }
  }

  noteLog(host: Host, { message, fields }: Line): void {
    const world = this.#world;
    const removed = world.hosts.find(({ nodeName }) => nodeName === fields.peer);
    if (removed !== undefined && message.startsWith('removed an ephemeral host')) {
      world.exceptions.begin('removal', removed);
      world.dispossess(removed);
    }

    if (message.startsWith('an audit had to correct'))
      this.#broken ??= new Broken('agreed', `${host.name} has logged "${message}"`);
    if (message.includes('same address pool separately') && world.exceptions.hostsOf('restore').length === 0)
      this.#broken ??= new Broken('unique', `${host.name} has logged "${message}"`);
  }

  /** Call at each change of a port, because this promise has no deadline. */
  notePolicies(host: Host): void {
    for (const container of this.#world.containers) {
      const { port, policy } = interfaceOf(container) ?? {};
      if (container.host !== host || port === undefined) continue;

      const wasOpen = this.#open.delete(container);
      if (policy !== undefined && policy.isAudit !== true && policy.ingress !== 'open') continue;
      this.#open.add(container);

      const { network } = container;
      const { content, exist } = this.#world.rulesOf(network.name);
      // Only the rules themselves close a container that is open already.
      const hasRules = !(wasOpen ? content : exist).valuesOn(host.name).includes('');
      const modes = this.#twinsOf(network).flatMap(({ options }) => options['policy']!.valuesOn(host.name));
      if (modes.every((mode) => mode === 'deny' || (mode === 'labels' && hasRules)))
        this.#broken ??= new Broken('closed', `${describe(container)} accepts all connections`);
    }
  }

  checkEgress(container: Container): void {
    const { named = [], via } = this.#egressOf(container) ?? {};
    if (via !== undefined && !named.includes(via))
      throw new Broken('diverted', `${describe(container)} sends via ${via}`);
  }

  checkAddresses(): void {
    const { containers, isWhole } = this.#world;
    const holders = containers.filter(
      (each) => each.attachment && interfaceOf(each) && !each.network.removal,
    );

    for (const [index, a] of holders.entries()) {
      for (const b of holders.slice(0, index).filter((each) => each.attachment!.ip === a.attachment!.ip)) {
        const fault = `${describe(b)} and ${describe(a)} both have ${a.attachment!.ip}`;
        const areTwins = a.network !== b.network;
        const ids = [a, b].map(({ network }) => this.#idOn(a.host, network));
        // Networks in a conflict are isolated from each other, until an update makes them equal.
        if (!ids.includes(undefined) && ids[0] !== ids[1]) this.#separate.add(fault);

        // Twins avoid each other's addresses if their creators had the same members.
        const mayCollide =
          areTwins && (this.#separate.has(fault) || a.fixedIp || b.fixedIp || a.exceptions.length > 0);
        if (!mayCollide && !mayShareAddresses(a.exceptions, a.host, b.host))
          throw new Broken('unique', fault);

        a.mayLoseNetwork = b.mayLoseNetwork = true;
        if (isWhole && ids[0] === ids[1] && this.#hasLasted(fault, SPREAD_MS))
          throw new Broken('unique', `${fault}, and that does not end`);
      }
    }
  }

  /** Call after each step. A block with two owners is a fault before any of its addresses is allocated. */
  async checkBlocks(): Promise<void> {
    const { hosts, containers, blocks, exceptions, isWhole } = this.#world;
    const owned: Holding[] = [];
    for (const host of hosts) owned.push(...(await this.#rangesOf(host)));

    this.#owned = owned;
    this.#haveTwinsOverlapped = false;
    for (const [index, a] of owned.entries())
      for (const b of owned.slice(0, index)) {
        if (a.host === b.host || a.network !== b.network || !cidrsOverlap(a.name, b.name)) continue;
        if (mayShareAddresses(exceptions.current, a.host, b.host)) continue;
        if (this.#isRemovedOnlyOnWorkers(a.network)) {
          this.#removedOnWorkers.add(a.network);
          continue;
        }
        const fault = `${b.host.name} owns ${b.name} of ${a.network.name}, and ${a.host.name} owns ${a.name}`;
        const mayOverlap = this.#hasRival(a.network) || this.#removedOnWorkers.has(a.network);
        if (!mayOverlap || (isWhole && this.#hasLasted(fault, SPREAD_MS))) throw new Broken('unique', fault);
        this.#haveTwinsOverlapped = true;
      }

    for (const { host, network, name } of blocks) {
      const intruder = containers.find(
        (each) =>
          each.network === network &&
          interfaceOf(each) !== undefined &&
          cidrContains(name, each.attachment?.ip ?? '') &&
          !mayShareAddresses(each.exceptions, host, each.host),
      );
      if (intruder !== undefined && !this.#hasRival(network))
        throw new Broken(
          'unique',
          `${describe(intruder)} has an address in the block ${name} of ${host.name}`,
        );
    }
  }

  /** Call before a container starts. Returns the check for the result. */
  expectStart(container: Container): (refusal: Refusal | undefined) => void {
    const { isWhole, roles, hosts, knowledge, scheduler } = this.#world;
    const { host, network, fixedIp } = container;
    // The addresses of a network that only workers have may be lost with the administrator's disk.
    const isAdministered = hosts.some((each) => roles.isAdmin(each) && knowledge.knows(each.name, network));
    const isHealthy =
      isAdministered && ((isWhole && !this.#world.hasLostRemoval) || this.#reachesRange(host, network));
    const startMs = scheduler.now;
    const mayLack = roles.mayLack(host, network.name, hosts);

    return (refusal) => {
      if (refusal === undefined) {
        if (scheduler.now - startMs <= START_MAX_MS) return;
        throw new Broken('available', `${describe(container)} took ${scheduler.now - startMs} ms to start`);
      }

      const { code, message } = refusal;
      if (code === undefined || network.removal || (code === 'OVL_NOT_ADMIN' && mayLack)) return;
      const mayBeTaken = fixedIp !== undefined && !(isWhole && message.includes('did not answer'));
      if (mayBeTaken || (this.#hasRival(network) && CONFLICT_CODES.includes(code))) return;
      if (!isWhole && this.#areRangesFull(host, network)) return;
      if (isHealthy) throw new Broken('available', `${describe(container)} was refused: ${message}`);
    };
  }

  /** Whether the host must know that a network of this name was encrypted. */
  expectsEncryption(host: Host, name: string): boolean {
    const { networks, confirmed } = this.#world;
    const named = [...networks.values()].filter((network) => network.name === name);
    return !confirmed.has(name) && named.some((network) => this.#knowsEncryption(host, network));
  }

  /** Whether the host must know that each network of this name had egress hosts. */
  expectsEgressHosts({ name: host }: Host, name: string): boolean {
    const named = [...this.#world.networks.values()].filter((network) => network.name === name);
    return (
      named.some((network) => this.#world.knowledge.knows(host, network)) &&
      named.every(({ options }) => !options['egressVia']!.valuesOn(host).includes('none'))
    );
  }

  /** Call when `networks update --encrypted` has returned. `known` has the members at its start. */
  checkConfirmations(
    author: Host,
    network: Network,
    known: readonly string[],
    unconfirmed: readonly string[],
  ): void {
    const members = author.daemon?.cluster.node.members();
    for (const { nodeName, name, daemon } of this.#world.hosts) {
      if (members?.has(nodeName) !== true || !known.includes(nodeName) || unconfirmed.includes(nodeName))
        continue;
      // The command waits for no worker that may not use the network.
      if (!author.daemon!.networks.open.definitions.role.mayUse(network.name, nodeName)) continue;
      const found = daemon?.networks.open.definitions.find(network.id);
      if (found?.encrypted !== true || sendsUnencrypted(daemon!, found.vni))
        throw new Broken('encrypted', `${author.name} claims that ${name} encrypts ${network.name}`);
    }
  }

  /** Describes one of these hosts whose view of the cluster differs from that of the first. */
  async disagreement(hosts: readonly Host[]): Promise<string | undefined> {
    const names = this.#world.hosts.map(({ nodeName }) => nodeName).sort();

    // A few lost probes make a member a suspect for a moment.
    const liveStates = this.#world.scheduler.network.faults.loss > 0 ? ['alive', 'suspect'] : ['alive'];

    let first: unknown;
    for (const host of hosts) {
      const view = await this.#world.read(host, (daemon) => viewOf(daemon, liveStates));
      first ??= { ...view, members: names, alive: names };
      if (!isDeepStrictEqual(view, first))
        return `${host.name} has ${JSON.stringify(view)}, and not ${JSON.stringify(first)}`;
    }
    return undefined;
  }

  /** Call when the cluster has been whole for the deadline. */
  async checkAgreement(): Promise<void> {
    const { hosts, containers, knowledge } = this.#world;
    const disagreement = await this.disagreement(hosts);
    if (disagreement !== undefined) throw new Broken('agreed', disagreement);
    for (const host of hosts) await this.#checkLostEncryption(host);

    const connected = containers.filter(interfaceOf);
    for (const container of connected) {
      const { network, attachment, alias } = container;
      if (
        !includesNetwork(
          hosts[0]!.daemon!.cluster.node.members().get(container.host.nodeName)?.grant?.networks,
          network.name,
        )
      )
        throw new Broken('limited', `${describe(container)} is still attached to ${network.name}`);

      const egress = this.#egressOf(container);
      const usable = egress?.named.filter((name) =>
        hosts.some(
          ({ nodeName, daemon }) =>
            nodeName === name && daemon!.networks.open.definitions.role.mayUse(network.name),
        ),
      );
      if (usable?.length && !usable.includes(egress!.via ?? ''))
        throw new Broken('agreed', `${describe(container)} does not use ${usable.join(' or ')}`);

      const [, ...changes] = this.#world.rulesOf(network.name).content.changes;
      const mayHaveLostRules =
        changes.some((change) => !knowledge.knows(container.host.name, change)) &&
        rulesOn(container.host.daemon!, network.name) === '';
      if (interfaceOf(container)!.policy?.isPending && !mayHaveLostRules)
        throw new Broken('connected', `${describe(container)} still waits for its rules`);

      for (const { host, network: other } of connected) {
        if (this.#idOn(host, other) !== this.#idOn(host, network)) continue;
        const rows = await this.#world.read(host, (daemon) => daemon.api(networksApi.fdb));
        if (!rows!.some(({ ips }) => ips.includes(attachment!.ip)))
          throw new Broken('agreed', `${host.name} has no route to ${describe(container)}`);
        const { forwarding, networks } = host.daemon!;
        const { vni } = networks.open.definitions.find(network.id)!;
        if (alias !== undefined && forwarding.reconciler.view.named(vni, alias).length === 0)
          throw new Broken('durable', `${host.name} lacks the alias of ${describe(container)}`);
      }
    }
  }

  /** Whether the host itself, or a permanent host in contact with it, must have a range of the network. */
  #reachesRange(host: Host, network: Network): boolean {
    const { hosts, containers, knowledge, exceptions, roles } = this.#world;
    if (network.mayLackPool) return false;

    const isOwner = (other: Host): boolean => other === network.creator && !network.dispossessed.has(other);
    const permanent = hosts.filter(({ isEphemeral }) => !isEphemeral);
    const reached = permanent.filter(
      (other) =>
        (other === host || knowledge.areInContact(host.name, other.name)) &&
        !roles.mayLack(other, network.name, hosts),
    );
    if (isOwner(host) || reached.some(isOwner)) return true;
    if (this.#world.hasLostRemoval) return false;

    // A host that has lost its ranges, or has just joined, gets new ones only from an owner.
    const informed = reached.filter(
      (other) => knowledge.knows(other.name, network) && !exceptions.has(other),
    );
    const users = containers.flatMap((each) =>
      each.network === network && each.attachment ? each.host : [],
    );
    const mostWithoutRange = permanent.length + exceptions.hostsOf('retirement').length - HOSTS_WITH_RANGES;
    return informed.length > Math.max(0, mostWithoutRange) || informed.some((other) => users.includes(other));
  }

  /** A restored host yields its blocks only when it has the records of all live members for that network. */
  #isRemovedOnlyOnWorkers({ id, removal }: Network): boolean {
    const { hosts, roles, knowledge } = this.#world;
    const informed = hosts.filter(
      ({ daemon, name }) =>
        daemon?.networks.open.definitions.isGone(id) ?? (removal && knowledge.knows(name, removal)),
    );
    const hasAdministrator = hosts.some((host) => roles.isAdmin(host) && host.daemon !== undefined);
    return hasAdministrator && informed.length > 0 && informed.every((host) => !roles.isAdmin(host));
  }

  /** Whether the reachable hosts have ranges, but containers use all of their addresses. */
  #areRangesFull(host: Host, network: Network): boolean {
    const reached = this.#world.besides(host);
    const ips = this.#world.containers.flatMap((each) =>
      each.network === network ? (each.attachment?.ip ?? []) : [],
    );
    const blocks = this.#owned.filter((each) => each.network === network && reached.includes(each.host));

    const subnet = Array.from({ length: 253 }, (_, index) => `${prefixOf(network.name)}.${index + 2}`);
    const addresses = subnet.filter((ip) => blocks.some(({ name }) => cidrContains(name, ip)));
    return addresses.length > 0 && addresses.every((ip) => ips.includes(ip));
  }

  async #rangesOf(host: Host): Promise<Holding[]> {
    const ranges = await this.#world.read(host, ({ networks, addresses }) =>
      networks.open.definitions.all().flatMap(({ id }) => {
        const network = this.#world.networks.get(id);
        if (network === undefined) return [];
        const own = addresses.ranges(id).filter((range) => range.host === host.nodeName);
        return own.flatMap(({ cidrs }) => cidrs.map((name) => ({ host, network, name })));
      }),
    );
    return ranges ?? [];
  }

  /**
   * The egress hosts in the definition on the container's host, and the host via which its data path sends
   * to the Internet, if any.
   */
  #egressOf({ host, network }: Container): { named: string[]; via: string | undefined } | undefined {
    if (host.daemon === undefined) return undefined;
    const { definitions, joined } = host.daemon.networks.open;
    const found = definitions.find(network.id);
    const index = (joined.get(network.id) ?? joined.get(found?.id ?? ''))?.index;
    if (found === undefined || index === undefined) return undefined;

    const named = egressHostsIn(found) ?? [host.nodeName];
    const member = host.machine.sets
      .get(egressSetKey(index))
      ?.findLast(({ prefix }) => cidrContains(prefix, PUBLIC_IP));
    if (member === undefined || member.isException || member.owner === 'local')
      return { named, via: host.nodeName };

    const { view } = host.daemon.forwarding.reconciler;
    const names = [...named, ...this.#world.hosts.map(({ nodeName }) => nodeName)];
    return {
      named,
      via: member.owner ? names.find((name) => view.vtep(name)?.peer === member.owner) : undefined,
    };
  }

  #knowsEncryption(host: Host, { encryptions = [] }: Network): boolean {
    return encryptions.some((fact) => this.#world.knowledge.knows(host.name, fact));
  }

  async #checkLostEncryption(host: Host): Promise<void> {
    for (const { name, encrypted } of host.daemon?.networks.open.definitions.all() ?? []) {
      if (encrypted || !this.expectsEncryption(host, name)) continue;
      const findings = await this.#world.read(host, ({ features }) => features.findings());
      const report = new RegExp(`"${name}" is (not encrypted|encrypted on)`);
      if (findings?.some(({ what }) => report.test(what)) === false)
        throw new Broken('encrypted', `${name} is unencrypted, and the doctor of ${host.name} is silent`);
    }
  }

  async #checkInterface(container: Container): Promise<void> {
    const { host, name, attachment, network } = container;
    const { exceptions, roles, hosts } = this.#world;
    if (exceptions.has(host, 'removal', 'expulsion')) container.mayBeForgotten = true;
    if (exceptions.has(host, 'expulsion') || roles.mayLack(host, network.name, hosts))
      container.mayLoseNetwork = true;

    const link = interfaceOf(container);
    if (attachment === undefined || link?.port !== undefined) return;
    const fault = `${describe(container)} has ${link ? 'an interface without a port' : 'lost its interface'}`;
    if (link === undefined && !container.mayLoseNetwork) throw new Broken('connected', fault);
    if (link === undefined && this.#mayHaveForgottenLoss(container)) return;
    if (host.daemon === undefined || !this.#hasLasted(fault, SPREAD_MS)) return;
    if (link !== undefined && !network.removal) throw new Broken('connected', fault);
    const findings = await this.#world.read(host, ({ features }) => features.findings());
    if (findings?.some(({ severity, what }) => severity === 'error' && what.includes(name)) === false)
      throw new Broken('connected', `${fault}, and the doctor does not name it`);
  }

  /** Call at each check after the loss of an interface, which the daemon stores in the background. */
  #mayHaveForgottenLoss(container: Container): boolean {
    const { process } = container.host;
    const { now } = this.#world.scheduler;
    const loss = this.#losses.getOrInsertComputed(container, () => ({
      process,
      sinceMs: now,
      isStored: false,
    }));

    if (process === loss.process && now - loss.sinceMs >= STORE_MAX_MS) loss.isStored = true;
    return process !== loss.process && !loss.isStored;
  }

  #checkTap(tap: Holding): void {
    const world = this.#world;
    const { host, network, name } = tap;
    const isReplaced = this.#twinsOf(network).length > 1 && this.#idOn(host, network) !== network.id;
    const mayLose =
      world.exceptions.has(host, 'expulsion') || world.roles.mayLack(host, network.name, world.hosts);
    if (network.removal || isReplaced || mayLose) world.taps = world.taps.filter((each) => each !== tap);
    else if (host.daemon !== undefined && host.machine.interfaces.get(name)?.port === undefined) {
      const fault = `${host.name} has lost its TAP of ${network.name}`;
      if (this.#hasLasted(fault, SPREAD_MS)) throw new Broken('connected', fault);
    }
  }

  #checkChanges(host: Host): void {
    const { networks, knowledge } = this.#world;
    const { daemon, name } = host;
    if (daemon === undefined) return;
    const expect = (what: string, value: string, values: readonly string[]): void => {
      if (!values.includes(value))
        throw new Broken('durable', `${what} on ${name} is "${value}", and not "${values.join('" or "')}"`);
    };

    for (const network of networks.values()) {
      const found = daemon.networks.open.definitions.find(network.id);
      const state = found ? 'present' : 'absent';
      if (network.removal && knowledge.knows(name, network.removal)) expect(network.name, state, ['absent']);
      if (knowledge.knows(name, network) && this.#twinsOf(network).every(({ removal }) => !removal))
        expect(network.name, state, ['present']);
      if (found?.id !== network.id) continue;

      const isShared = this.#twinsOf(network).length > 1;
      const isOpen = !found.encrypted || (!isShared && sendsUnencrypted(daemon, found.vni));
      if (isOpen && this.#knowsEncryption(host, network))
        throw new Broken('encrypted', `${network.name} is unencrypted on ${name}`);
      for (const [key, value] of Object.entries(optionsIn(found)))
        expect(`${key} of ${network.name}`, value, [
          ...network.options[key]!.valuesOn(name),
          ...this.#inheritable(network, key),
        ]);

      const twins = this.#twinsOf(network).filter((each) => this.#idOn(host, each) === network.id);
      const allowed = twins.map(({ port }) => port.valuesOn(name));
      const mayBeClosed = allowed.every((values) => values.includes(''));
      const ports = portsOn(daemon, network.id);
      for (const port of ports.length > 0 ? ports : [''])
        expect(
          `the mesh port of ${network.name}`,
          port,
          allowed.flat().filter((each) => each || mayBeClosed),
        );
      this.#checkMeshPort(host, network, ports.length > 0);

      const { content, outbound, project } = this.#world.rulesOf(network.name);
      expect(`the rule of ${network.name}`, rulesOn(daemon, network.name), content.valuesOn(name));
      expect(
        `the outbound list of ${network.name}`,
        outboundOn(daemon, network.name),
        outbound.valuesOn(name),
      );
      expect(
        `the project's entry of ${network.name}`,
        projectOn(daemon, network.name),
        project.valuesOn(name),
      );
    }
  }

  /** A host opens a published port whatever the network's options are, also without a container there. */
  #checkMeshPort({ daemon, name: host, nodeName }: Host, { id, name }: Network, isPublished: boolean): void {
    const { definitions, joined } = daemon!.networks.open;
    // A network that has lost its name opens no port.
    if (definitions.find(name)?.id !== id) return;
    // A host carries only one network with each VNI, and prefers that of its containers or its egress.
    const served = joined
      .passive()
      .flatMap(({ definition }) => definitions.find(definition.id) ?? [])
      .filter((each) => egressHostsIn(each)?.includes(nodeName));
    const holder = [...joined.list(), ...served].find(({ vni }) => vni === definitions.find(id)!.vni);
    const isDisplaced = holder !== undefined && definitions.find(holder.id)?.id !== id;
    const isOpen = daemon!.ports.meshNetworkOf({ protocol: 'tcp', port: meshPortOf(name) }) === name;
    if (isOpen === (isPublished && !isDisplaced && definitions.role.mayUse(name))) return;

    const fault = `the mesh port of ${name} is ${isOpen ? 'open' : 'closed'} on ${host}`;
    if (this.#hasLasted(fault, OPEN_MAX_MS)) throw new Broken(isOpen ? 'closed' : 'durable', fault);
  }

  /** A protective value also applies to a network that has replaced the updated one. */
  #inheritable(network: Network, key: string): string[] {
    const others = this.#twinsOf(network).filter((other) => other !== network);
    if (key === 'egressVia')
      return others.flatMap(({ options }) =>
        options[key]!.changes.flatMap(({ value }) => (value === 'none' ? [] : value)),
      );

    const updates = others.flatMap(({ options }) => options[key]!.changes.slice(1));
    return updates.map(({ value }) => value).filter((value) => ['labels', 'deny', 'strict'].includes(value));
  }

  /** The networks that may merge with this one, including itself. */
  #twinsOf(network: Network): Network[] {
    return [...this.#world.networks.values()].filter(({ name }) => name === network.name);
  }

  /** Whether another network of this name was created while this one existed, or the other way round. */
  #hasRival(network: Network): boolean {
    return this.#twinsOf(network).some(
      (other) =>
        other !== network && !other.predecessors.includes(network) && !network.predecessors.includes(other),
    );
  }

  #idOn({ daemon }: Host, { id }: Network): string | undefined {
    return daemon?.networks.open.definitions.find(id)?.id;
  }

  #hasLasted(fault: string, ms: number): boolean {
    const { now } = this.#world.scheduler;
    this.#faults.set(fault, this.#faultsBefore.get(fault) ?? now);
    return now - this.#faults.get(fault)! > ms;
  }
}

function viewOf(daemon: Daemon, liveStates: readonly string[]): object {
  const { cluster, swim, networks } = daemon;
  return {
    members: [...cluster.node.members().keys()].sort(),
    roles: Array.from(cluster.node.members().values(), ({ grant }) => grant?.networks),
    alive: swim
      .members()
      .flatMap(({ name, state }) => (liveStates.includes(state) ? name : []))
      .sort(),
    networks: networks.open.definitions.all().map((each) => ({
      ...each,
      labels: withoutTimes(each.labels),
      rules: rulesOn(daemon, each.name),
      outbound: outboundOn(daemon, each.name),
      project: projectOn(daemon, each.name),
      ports: portsOn(daemon, each.id).sort(),
    })),
  };
}
