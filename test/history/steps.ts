/**
 * The steps of a history. A line is a verb, a host and further words, such as `update a red policy=deny`. A
 * step that is impossible or refused changes nothing, so any selection of a history's lines is valid.
 */
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import type { InviteRequest, RoleRequest } from '../../agent/cluster/enrolment/schemas.ts';
import { identityApi } from '../../agent/cluster/identity/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { removalApi } from '../../agent/overlay/removal/api.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import { RECENT_MS } from '../../proto/state/trust/revocation-ages.ts';
import type { Daemon, Host } from './host.ts';
import { CONTACT_MS, SPREAD_MS, Setting } from './knowledge.ts';
import { Broken, optionsIn, outboundOn, rulesOn } from './promises.ts';
import type { Promises } from './promises.ts';
import { listOf, namesIn } from './roles.ts';
import { Refusal } from './world.ts';
import type { Container, Network, World } from './world.ts';

export const NETWORKS = ['red', 'blue'];

interface Context {
  readonly world: World;
  readonly promises: Promises;
  readonly host: Host;
  readonly newHost: (name: string) => Host;
}

/** The result is shown in the trace. */
type Step = (context: Context, ...words: string[]) => unknown;

const prefixOf = (network: string): string => `10.${60 + NETWORKS.indexOf(network)}.0`;

const COMMANDS: Record<string, Step> = {
  /** `create HOST NETWORK [OPTION=VALUE ...]` */
  async create({ world, promises, host }, name, ...given) {
    const labels = Object.fromEntries(given.map((option) => `overlayd.${option}`.split('=')));
    const request = { name, subnets: [`${prefixOf(name)}.0/24`], labels };
    const inherits = promises.expectsEncryption(host, name) && !given.includes('encrypted=false');
    const created = await world.command(host, (daemon) => daemon.api(networksApi.create, request));
    if (created instanceof Refusal) return created;
    if (created.changed && inherits && !created.encrypted)
      throw new Broken('encrypted', `${host.name} has created ${name} without encryption`);
    if (world.networks.has(created.id!)) return 'exists';
    const settings = Object.entries(optionsIn(created)).map(([key, value]) => [
      key,
      new Setting(world.knowledge, value),
    ]);
    const network = { id: created.id!, name, creator: host, options: Object.fromEntries(settings) };
    world.networks.set(network.id, network);
    world.knowledge.learn(host.name, network);
    return network.id;
  },

  /** `update HOST NETWORK OPTION=VALUE` */
  update(context, name, option) {
    const [key = '', value = ''] = option.split('=');
    const network = networkOn(context, name);
    const update = { [key]: { true: true, false: false }[value] ?? value };
    return (
      network &&
      change(context, [[network.options[key]!, value]], (daemon) =>
        daemon.api(networksApi.update, update, network.id),
      )
    );
  },

  /** `encrypt HOST NETWORK` */
  async encrypt(context, name) {
    const { world, promises, host } = context;
    const network = networkOn(context, name);
    if (network === undefined) return 'no network';
    const result = await world.command(host, (daemon) =>
      daemon.api(networksApi.update, { encrypted: true }, network.id),
    );
    if (result instanceof Refusal) return result;
    promises.checkConfirmations(host, network, result.unconfirmed!);
    if (result.changed) {
      const fact = {};
      (network.encryptions ??= []).push(fact);
      world.knowledge.learn(host.name, fact);
    }
    return [`changed=${result.changed}`, ...(result.warnings ?? [])].join(' ');
  },

  /** `rm HOST NETWORK`, without --force. */
  async rm({ world, host }, name) {
    // The command first asks the other hosts, and twins may merge meanwhile.
    const isGone = ({ id }: Network): boolean => host.daemon?.networks.open.definitions.isGone(id) === true;
    const before = [...world.networks.values()].filter((each) => each.name === name && !isGone(each));
    const removed = await world.command(host, (daemon) => daemon.api(networksApi.remove, undefined, name));
    if (removed instanceof Refusal) return 'refused';
    for (const network of before.filter(isGone)) {
      world.knowledge.learn(host.name, (network.removal ??= {}));
      for (const container of world.containers.filter((each) => each.network.name === name)) {
        const isForgotten = container.host.isEphemeral && world.exceptions.has('removal');
        if (isForgotten || !world.knowledge.knows(host.name, container)) container.mayLoseNetwork = true;
      }
    }
    return [removed.id, ...(removed.warnings ?? [])].join(' ');
  },

  /** `confirm HOST NETWORK` accepts that the network lacks a protection of a removed one. */
  async confirm({ world, host }, name) {
    world.confirmed.add(name);
    const result = await world.command(host, (daemon) =>
      daemon.api(networksApi.update, { confirm: true }, name),
    );
    return result instanceof Refusal ? result : undefined;
  },

  /** `rules HOST NETWORK [PORT]` lets all containers accept only this port, or removes the stored rules. */
  rules(context, name, port) {
    const rule = port === undefined ? '' : `host:${port}`;
    return change(context, storedRules(context, name, { rule, list: '' }), ({ ruleCommands }) =>
      rule === ''
        ? ruleCommands.remove(name, false)
        : ruleCommands.apply(name, { entries: [{ name: 'db', allow: [rule] }] }),
    );
  },

  /** `project HOST NETWORK` stores the entry of another project, beside the rules that the host has. */
  project(context, name) {
    return change(context, storedRules(context, name), ({ ruleCommands }) =>
      ruleCommands.apply(name, { project: 'zoo', entries: [{ name: 'zoo/web', allow: [] }] }),
    );
  },

  /** `confine HOST NETWORK PORT` runs `networks update --allow-out host:PORT`. */
  confine(context, name, port) {
    const network = networkOn(context, name);
    if (network === undefined) return 'no network';
    const { policy } = optionsIn(context.host.daemon!.networks.open.definitions.find(name)!);
    const values = storedRules(context, name, { list: `*,host:${port}` });
    if (policy === 'off' || policy === 'audit') values.push([network.options['policy']!, 'labels']);
    return change(context, values, (daemon) =>
      daemon.api(networksApi.update, { allowOut: [`host:${port}`] }, network.id),
    );
  },

  /** `run HOST NETWORK CONTAINER [LAST BYTE OF ITS FIXED ADDRESS]` */
  async run(context, networkName, name, fixed) {
    const { world, promises, host } = context;
    const network = networkOn(context, networkName);
    if (network === undefined) return 'no network';
    const netns = `/run/netns/${name}`;
    const container: Container = { name, host, network, netns, isFixed: fixed !== undefined };
    if (network.removal) container.mayLoseNetwork = true;
    const checkRefusal = promises.expectStart(container);
    world.containers.push(container);
    host.machine.namespaces.add(netns);
    const ips = fixed === undefined ? [] : [`${prefixOf(networkName)}.${fixed}`];
    const request = {
      runtime: 'test',
      network: networkName,
      container: name,
      name,
      interface: 'eth0',
      netns,
    };
    const result = await world.command(host, (daemon) =>
      daemon.api(attachmentsApi.add, { ...request, ips, groups: 'db' }),
    );
    if (result instanceof Refusal) {
      checkRefusal(result);
      forget(world, container);
      return result;
    }
    container.attachment = { id: result.id, ip: result.addresses[0]!.cidr.split('/')[0]! };
    world.knowledge.learn(host.name, container);
    promises.checkAddresses();
    return container.attachment.ip;
  },

  /** `down HOST NETWORK` ends the host's containers on the network. */
  async down({ world, host }, name) {
    for (const container of world.containers) {
      if (container.host !== host || container.network.name !== name || host.daemon === undefined) continue;
      forget(world, container);
      await world.command(host, (daemon) =>
        daemon.api(attachmentsApi.remove, undefined, container.attachment!.id),
      );
    }
  },

  /**
   * `join HOST NAME [NETWORKS]` adds a permanent host on this side of the partition, with a list as a worker.
   */
  async join({ world, host, newHost }, name, networks) {
    const isTaken = [...world.hosts, ...world.retired].some((each) => each.name === name);
    if (isTaken || !world.roles.isAdmin(host)) return 'impossible';
    const invited = await world.command(host, (daemon) =>
      daemon.api(clusterApi.invite, inviteWith(networks)),
    );
    if (invited instanceof Refusal) return invited;
    const newcomer = newHost(name);
    world.hosts.push(newcomer);
    if (world.sides.has(host)) world.sides.set(newcomer, world.sides.get(host)!);
    world.applySides();
    return admit(world, newcomer, host, invited.token, networks);
  },

  /** `demote HOST OTHER NETWORKS`, with names and commas, "*" or "-" for none. */
  async demote({ world, host }, name, networks) {
    const other = world.hosts.find((each) => each.name === name);
    const member = host.daemon?.cluster.node.members().get(other?.nodeName ?? '');
    if (other === undefined || member === undefined || other === host) return 'impossible';
    const isFinal = member.grant === undefined;
    if (!(isFinal ? mayDemote(world, host, other) : world.roles.isAdmin(host))) return 'impossible';
    const role = world.roles.of(other, member.keyHex);
    const request = { name: member.name, role: 'worker', allowedNetworks: namesIn(networks) } as const;
    world.exceptions.add('roles');
    if (networks !== '*') world.exceptions.add('removal');
    const facts = [role.networks.begin(host.name, clockOf(world, host), networks)];
    if (isFinal) role.demotions.push(facts[0]!);
    return changeRole({ world, host }, request, facts);
  },

  /** `promote HOST OTHER` */
  promote({ world, host }, name) {
    const other = world.hosts.find((each) => each.name === name && !each.isEphemeral);
    const member = host.daemon?.cluster.node.members().get(other?.nodeName ?? '');
    if (other === undefined || member?.grant === undefined || !world.roles.isAdmin(host)) return 'impossible';
    const { promotions, demotions } = world.roles.of(other, member.keyHex);
    if (demotions.length === 0) promotions.push({});
    return changeRole({ world, host }, { name: member.name, role: 'admin' }, promotions.slice(-1));
  },

  /** `checkpoint HOST` revokes enough unused keys, and lets a day pass for all revocations. */
  async checkpoint({ world, host }) {
    if (!world.isWhole || !world.roles.isAdmin(host) || world.exceptions.has('checkpoint'))
      return 'impossible';
    world.exceptions.add('checkpoint');
    await world.command(host, ({ state }) => {
      const unused = Array.from(
        { length: 512 },
        (_, i) =>
          ({
            action: 'forget',
            name: `gone${i}`,
            keyHex: i.toString(16).padStart(8, '0').padEnd(64, '0'),
          }) as const,
      );
      state.revocations.trust(state.revocations.sign(unused));
    });
    const areAll = (holds: (daemon: Daemon) => boolean) => () =>
      world.hosts.every(({ daemon }) => holds(daemon!));
    await world.wait(
      2 * CONTACT_MS,
      areAll(({ state }) => state.revocations.list().length >= 512),
    );
    for (const { daemon } of world.hosts)
      for (const each of daemon!.state.revocations.list())
        daemon!.state.revocations.ages.note(each, RECENT_MS);
    const isApplied = areAll(({ cluster }) => cluster.node.checkpoints > 0);
    await world.wait(CONTACT_MS, isApplied);
    if (!isApplied()) throw new Broken('agreed', 'the members have not agreed on a checkpoint');
    return undefined;
  },

  /** `expel HOST OTHER` runs `peers rm` for an ephemeral host that keeps its disk and its token. */
  async expel({ world, host }, name) {
    const other = world.hosts.find((each) => each.name === name && each.isEphemeral);
    if (other === undefined || !mayExclude(world, host, other)) return 'impossible';
    world.exceptions.add('removal');
    world.expelled.add(other);
    return world.command(host, (daemon) => daemon.api(removalApi.remove, { name: other.nodeName }));
  },

  /** `tidy HOST NAME` runs `peers rm` for a former name, once the host has learnt the new one. */
  tidy({ world, host }, name) {
    if (host.daemon?.cluster.node.members().has(name) !== false || !world.roles.isAdmin(host))
      return 'impossible';
    return world.command(host, (daemon) => daemon.api(removalApi.remove, { name }));
  },

  /** `retire HOST OTHER` switches the other host off for ever, and runs `peers rm`. */
  async retire({ world, host }, name) {
    const other = world.hosts.find((each) => each.name === name);
    if (other === undefined || other === host || !mayExclude(world, host, other)) return 'impossible';
    wipe(world, other, false);
    world.hosts = world.hosts.filter((each) => each !== other);
    world.exceptions.add('removal');
    world.retired.push(other);
    const result = await world.command(host, (daemon) =>
      daemon.api(removalApi.remove, { name: other.nodeName }),
    );
    if (!(result instanceof Refusal)) world.knowledge.learn(host.name, other);
    return result;
  },

  /** `slip HOST OTHER SECONDS` revokes a permanent host, and undoes that after the time. */
  async slip({ world, host }, name, seconds) {
    const other = world.hosts.find((each) => each.name === name && !each.isEphemeral);
    if (other === undefined || other === host || !mayExclude(world, host, other)) return 'impossible';
    const node = other.nodeName;
    world.revoked = other;
    await world.command(host, (daemon) => daemon.api(identityApi.revoke, { node }));
    await world.wait(Number(seconds) * 1_000);
    world.revoked = undefined;
    // The host counts as revoked wherever this decision has not arrived, and for good if it is lost.
    world.exceptions.add('admission');
    const admission = {};
    world.admissions.push(admission);
    world.knowledge.learn(host.name, admission);
    world.backups.delete(host);
    return world.command(host, (daemon) => daemon.api(identityApi.revoke, { node, undo: true }));
  },
};

const MISHAPS: Record<string, Step> = {
  /** `cut HOST...` separates these hosts from all others. */
  cut({ world, host }, ...others) {
    const side = Math.max(0, ...world.sides.values()) + 1;
    for (const each of world.hosts)
      if (each === host || others.includes(each.name)) world.sides.set(each, side);
    world.applySides();
  },

  kill: ({ host }) => host.kill(),

  async stop({ world, host }) {
    if (host.daemon === undefined) return;
    host.stop();
    await world.wait(SPREAD_MS, () => host.process === undefined);
  },

  start: ({ world, host }) => start(world, host),

  restart({ world, host }) {
    host.kill();
    return start(world, host);
  },

  /** `rename HOST NAME` restarts the host under another name. */
  rename({ world, host }, name) {
    if (!world.roles.isAdmin(host)) return 'impossible';
    host.kill();
    host.nodeName = name;
    return start(world, host);
  },

  /** A power cut, which ends the host's containers. */
  reboot({ world, host }) {
    world.containers = world.containers.filter((each) => each.host !== host);
    host.kill();
    host.machine.reboot();
    return start(world, host);
  },

  /** `damage HOST [FILE]` restarts the host with a truncated state file. */
  damage({ world, host }, file = 'rules.json') {
    host.kill();
    host.damage(file);
    world.exceptions.add('damage');
    world.knowledge.replace(host.name, file === 'networks.json' ? [] : world.factsWithoutRules(host));
    return start(world, host);
  },

  /** `clock HOST SECONDS` sets the error of the host's clock. */
  clock: ({ host }, seconds) => void (host.machine.clockErrorMs = Number(seconds) * 1_000),

  backup({ world, host }) {
    host.backUp();
    world.backups.set(host, world.knowledge.factsOf(host.name));
  },

  restore({ world, host }) {
    if (!world.backups.has(host)) return 'impossible';
    wipe(world, host, true);
    world.exceptions.add('restore');
    world.knowledge.replace(host.name, world.backups.get(host)!);
    return start(world, host);
  },

  /** `reinstall HOST` erases a permanent host, which then joins with a token from `invite --replace`. */
  async reinstall({ world, host }, anyway) {
    const mayIssue = (each: Host): boolean =>
      anyway ? world.roles.isAdmin(each) && !each.isEphemeral : mayExclude(world, each, host);
    const issuer = world.besides(host).find((each) => each !== host && mayIssue(each));
    if (issuer === undefined || host.isEphemeral) return 'impossible';
    const networks = listOf(issuer.daemon!.cluster.node.members().get(host.nodeName)?.grant?.networks);
    const invited = await world.command(issuer, (daemon) =>
      daemon.api(clusterApi.invite, { replace: host.nodeName, ...inviteWith(networks) }),
    );
    if (invited instanceof Refusal) return invited;
    wipe(world, host, false);
    world.backups.delete(host);
    await admit(world, host, issuer, invited.token, networks);
    return `admitted by ${issuer.name}`;
  },

  /** `replace HOST` erases an ephemeral host, which then joins with its token as a new instance. */
  async replace({ world, host }) {
    if (!host.isEphemeral) return 'impossible';
    wipe(world, host, false);
    world.backups.delete(host);
    world.exceptions.add('removal').add('replacement');
    world.knowledge.replace(host.name, []);
    await start(world, host);
    return world.wait(3 * CONTACT_MS, () => host.daemon?.cluster.control.isMember === true);
  },
};

export const STEPS = { ...COMMANDS, ...MISHAPS };

export async function start(world: World, host: Host): Promise<void> {
  world.noteContacts();
  if (host.process === undefined) host.start();
  await world.wait(SPREAD_MS, () => host.daemon !== undefined);
}

export async function join(world: World, host: Host, token: string): Promise<void> {
  const isAdmitted = (): boolean => host.daemon?.cluster.control.isMember === true;
  host.environment = host.isEphemeral ? { OVERLAYD_JOIN: token } : {};
  await start(world, host);
  // The history continues before `overlayd join` returns, as after an unattended start.
  const { daemon, process } = host;
  if (!host.isEphemeral)
    process!.post(() => void daemon!.api(clusterApi.join, { token }).catch(() => undefined));
  await world.wait(60_000, isAdmitted);
  if (!isAdmitted()) throw new Error(`${host.name} was not admitted`);
}

/** A newcomer gets the issuer's networks with its admission, but neither their rules nor their containers. */
async function admit(
  world: World,
  host: Host,
  issuer: Host,
  token: string,
  networks?: string,
): Promise<void> {
  const containers = new Set<object>(world.containers);
  const facts = world.factsWithoutRules(issuer).filter((fact) => !containers.has(fact));
  world.exceptions.add('admission');
  world.knowledge.replace(host.name, []);
  await join(world, host, token);
  world.roles.forget(host);
  if (networks !== undefined) noteWorker(world, host, networks);
  const admission = {};
  world.admissions.push(admission);
  world.knowledge.learn(issuer.name, admission);
  world.knowledge.replace(host.name, [...facts, admission]);
}

/**
 * Excluding a permanent host cancels the group's token. It also excludes the hosts that it has admitted
 * unknown to the others, which then need a new token.
 */
function mayExclude(world: World, host: Host, other: Host): boolean {
  const { hosts, roles } = world;
  if (host.isEphemeral || host.daemon === undefined || !roles.isAdmin(host)) return false;
  if (other.nodeName !== other.name && !host.daemon.cluster.node.members().has(other.nodeName)) return false;
  return other.isEphemeral || (areAdmissionsKnown(world) && !hosts.some(({ isEphemeral }) => isEphemeral));
}

const areAdmissionsKnown = ({ hosts, admissions, knowledge }: World): boolean =>
  admissions.every((fact) => hosts.every(({ name }) => knowledge.knows(name, fact)));

/** The same holds for a demotion, but a host that cannot issue the ephemeral token does not cancel it. */
function mayDemote(world: World, host: Host, other: Host): boolean {
  const isIssuer = host
    .daemon!.cluster.node.invitations()
    .some(({ isEphemeral, issuers }) => isEphemeral && issuers.includes(other.nodeName));
  const isFit = !other.isEphemeral && !isIssuer && other.nodeName === other.name;
  return isFit && !host.isEphemeral && world.roles.isAdmin(host) && areAdmissionsKnown(world);
}

/**
 * A role is signed, so it counts like an admission: it is lost with its signer, unless the others know it.
 */
async function changeRole(
  { world, host }: Pick<Context, 'world' | 'host'>,
  request: RoleRequest,
  facts: readonly object[],
): Promise<unknown> {
  world.admissions.push(...facts);
  const send = (body: RoleRequest) => world.command(host, (daemon) => daemon.api(clusterApi.setRole, body));
  let result = await send(request);
  // Release 0.5.0 never refuses for this reason, and does not know `force`.
  if (result instanceof Refusal && result.code === 'OVL_NETWORK_IN_USE')
    result = await send({ ...request, force: true });
  if (!(result instanceof Refusal)) for (const fact of facts) world.knowledge.learn(host.name, fact);
  return result;
}

export function noteWorker(world: World, host: Host, networks: string): void {
  world.exceptions.add('roles');
  world.roles.of(host, host.daemon!.identities.keyHex, networks);
}

const inviteWith = (networks: string | undefined): InviteRequest =>
  networks === undefined ? {} : { worker: true, allowedNetworks: namesIn(networks) };

const clockOf = ({ scheduler }: World, { machine }: Host): number => scheduler.now + machine.clockErrorMs;

function wipe(world: World, host: Host, isRestored: boolean): void {
  world.containers = world.containers.filter((each) => each.host !== host);
  host.replaceDisk(isRestored);
}

function forget(world: World, container: Container): void {
  world.containers = world.containers.filter((each) => each !== container);
  container.host.machine.namespaces.delete(container.netns);
}

function networkOn({ world, host }: Context, name: string): Network | undefined {
  return world.networks.get(host.daemon?.networks.open.definitions.find(name)?.id ?? '');
}

/** A change replaces all stored rules of a network, so it also sets those that it keeps. */
function storedRules(
  { world, host: { daemon } }: Context,
  name: string,
  { rule = daemon ? rulesOn(daemon, name) : '', list = daemon ? outboundOn(daemon, name) : '' } = {},
): [Setting, string][] {
  const { content, outbound, exist } = world.rulesOf(name);
  return [
    [content, rule],
    [outbound, list],
    [exist, rule && 'yes'],
  ];
}

async function change(
  { world, host }: Context,
  values: readonly [Setting, string][],
  command: (daemon: Daemon) => Promise<unknown>,
): Promise<Refusal | undefined> {
  const facts = values.map(([setting, value]) => setting.begin(host.name, clockOf(world, host), value));
  // Release 0.4.0 has no roles.
  const isWorker = host.daemon?.networks.open.definitions.role?.isWorker === true;
  const result = await world.command(host, command);
  const refusal = result instanceof Refusal ? result : undefined;
  // A worker's command succeeds only if it changes nothing.
  if (isWorker || refusal?.code !== undefined) for (const [setting] of values) setting.cancel();
  if (isWorker || refusal !== undefined) return refusal;
  for (const fact of facts) world.knowledge.learn(host.name, fact);
  return undefined;
}
