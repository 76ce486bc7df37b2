/**
 * The steps of a history. A line is a verb, a host and further words, such as `update a red policy=deny`. A
 * step runs only if it is possible (conditions.ts), and a refused one changes nothing. So any selection of
 * a history's lines is valid.
 *
 * This file has the steps of membership and the mishaps of hosts. network-steps.ts has the others.
 */
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import type { InviteRequest, RoleChange, RoleRequest } from '../../agent/cluster/enrolment/schemas.ts';
import { gossipApi } from '../../agent/cluster/gossip/api.ts';
import { identityApi } from '../../agent/cluster/identity/api.ts';
import { ipamApi } from '../../agent/overlay/ipam/api.ts';
import { removalApi } from '../../agent/overlay/removal/api.ts';
import { RECENT_MS } from '../../proto/state/trust/revocation-ages.ts';
import { apply } from './apply-step.ts';
import { issuerFor } from './conditions.ts';
import type { Verb } from './conditions.ts';
import type { Daemon, Host } from './host.ts';
import { CONTACT_MS, SPREAD_MS } from './knowledge.ts';
import { NETWORK_STEPS } from './network-steps.ts';
import { Broken } from './promises.ts';
import { extendedList, listOf, namesIn } from './roles.ts';
import { clockOf } from './step-context.ts';
import type { Actor, Step } from './step-context.ts';
import { Refusal } from './world.ts';
import type { Network, World } from './world.ts';

/** A host that the keeper has removed begins to join again within this time. */
const STAYS_OUT_MS = 6_000;

const MEMBERSHIP = {
  /**
   * `join HOST NAME [NETWORKS]` adds a permanent host on this side of the partition, with a list as a worker.
   */
  async join({ world, host, newHost }, name, networks) {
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

  /** `cancel HOST` creates a token, and runs `invite rm`. */
  async cancel({ world, host }) {
    const invited = await world.command(host, (daemon) => daemon.api(clusterApi.invite, {}));
    if (invited instanceof Refusal) return invited;

    const result = await world.command(host, (daemon) =>
      daemon.api(clusterApi.cancel, undefined, invited.id),
    );
    if (!(result instanceof Refusal)) world.cancelledTokens.set(host, invited.token);
    return result;
  },

  /** `knock HOST` lets a new machine try the token that the host has cancelled. */
  async knock({ world, host, newHost }) {
    const stranger = newHost('s');
    const token = world.cancelledTokens.get(host)!;
    world.stranger = [stranger, host];
    world.applySides();
    await start(world, stranger);

    const result = await world.command(stranger, (daemon) => daemon.api(clusterApi.join, { token }));
    stranger.replaceDisk(false);
    world.stranger = undefined;
    if (result instanceof Refusal && result.code === 'OVL_TOKEN_REFUSED') return result.message;
    throw new Broken('durable', `${host.name} has not refused a cancelled token: ${JSON.stringify(result)}`);
  },

  /** `demote HOST OTHER NETWORKS`, with names and commas, "*" or "-" for none. */
  async demote({ world, host }, name, networks) {
    const other = world.host(name)!;
    const member = host.daemon!.cluster.node.members().get(other.nodeName)!;
    const isFinal = member.grant === undefined;
    const role = world.roles.of(other, member.keyHex);
    const request = { name: member.name, role: 'worker', allowedNetworks: namesIn(networks) } as const;
    expectLosses(world, other, networks);

    const facts = [role.networks.begin(host.name, clockOf(world, host), networks)];
    if (isFinal) role.demotions.push(facts[0]!);
    return changeRole({ world, host }, request, facts);
  },

  /** `grant HOST OTHER NETWORKS` runs `peers demote --add-networks`. */
  async grant({ world, host }, name, added) {
    const other = world.host(name)!;
    const members = host.daemon!.cluster.node.members();
    const member = members.get(other.nodeName)!;
    const { networks, additions } = world.roles.of(other, member.keyHex);

    const signers = world.hosts.filter(
      (each) => world.roles.isAdmin(each) && !each.isEphemeral && members.has(each.nodeName),
    );
    const known = networks.valuesOn(host.name);
    const latest = known.filter((list) =>
      signers.every((each) => networks.valuesOn(each.name).includes(list)),
    );
    for (const list of known) expectLosses(world, other, extendedList(list, added));

    const request = {
      name: member.name,
      role: 'worker',
      allowedNetworks: namesIn(added),
      add: true,
    } as const;
    const fact = networks.begin(host.name, clockOf(world, host), listOf(member.grant!.networks)!);
    additions.push(added);
    const result = await changeRole({ world, host }, request, [fact]);
    additions.splice(additions.indexOf(added), 1);
    if (result instanceof Refusal) return result;

    fact.value = result.allowedNetworks!.join();
    const hasWarned = result.warnings.some((text) => text.includes('not confirmed the earlier list'));
    const allowed = (hasWarned ? known : latest).map((list) => extendedList(list, added));
    // overlap.ts checks a command that may have extended the list of a simultaneous one.
    if (fact.overlap === undefined && !allowed.includes(fact.value))
      throw new Broken(
        'current',
        `${name} on ${host.name} has "${fact.value}", and not "${allowed.join('" or "')}"`,
      );
    return result;
  },

  /** `promote HOST OTHER` */
  promote({ world, host }, name) {
    const other = world.host(name)!;
    const member = host.daemon!.cluster.node.members().get(other.nodeName)!;
    const { promotions, demotions } = world.roles.of(other, member.keyHex);
    if (demotions.length === 0) promotions.push({});
    return changeRole({ world, host }, { name: member.name, role: 'admin' }, promotions.slice(-1));
  },

  /** `checkpoint HOST` revokes enough unused keys, and lets a day pass for all revocations. */
  async checkpoint({ world, host }) {
    world.hasCheckpoint = true;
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

  /**
   * `expel HOST OTHER` runs `peers rm` for an ephemeral host that keeps its disk and its token. The host must
   * stay out, so its group then replaces it.
   */
  async expel({ world, host }, name) {
    const other = world.host(name)!;
    // After a restore or a removal by the keeper, the host may be on its way to a new key already.
    const keyHex = world.exceptions.current.length > 0 ? undefined : other.daemon?.identities.keyHex;
    world.exceptions.begin('expulsion', other);
    world.dispossess(other);
    const result = await removeHost({ world, host }, other);
    if (result instanceof Refusal) return result;

    await world.wait(STAYS_OUT_MS);
    const mayReturn = keyHex === undefined || world.exceptions.has(other, 'removal');
    if (!mayReturn && other.daemon?.identities.keyHex !== keyHex)
      throw new Broken('agreed', `${other.name} has given up its key, although an operator has removed it`);
    await replaceInstance(world, other);
    return result;
  },

  /** `tidy HOST NAME` runs `peers rm` for a former name, once the host has learnt the new one. */
  async tidy({ world, host }, name) {
    const result = await world.command(host, (daemon) => daemon.api(removalApi.remove, { name }));
    return result instanceof Refusal && result.code === 'OVL_HOST_RENAMED' ? result.message : result;
  },

  /** `retire HOST OTHER` switches the other host off for ever, and runs `peers rm`. */
  retire(context, name) {
    const other = context.world.host(name)!;
    return retire(context, [other], () => removeHost(context, other));
  },

  /** `uproot HOST OTHER` also retires the hosts that the other one has invited, with `--and-invited`. */
  uproot(context, name) {
    const other = context.world.host(name)!;
    const all = [other, ...context.world.invitedBy(other)];
    return retire(context, all, () => removeHost(context, other, { andInvited: true }));
  },

  /** `forget HOST OTHER` retires the other host with `identities forget`, and then frees its addresses. */
  async forget(context, name) {
    const { world, host } = context;
    const other = world.host(name)!;
    const result = await retire(context, [other], async () => {
      const key = await keyOf(context, other);
      return world.command(host, (daemon, isRepeat) =>
        daemon.api(identityApi.forget, { name: other.nodeName, ...(isRepeat && key) }),
      );
    });
    if (!(result instanceof Refusal)) await reclaim(context, other);
    return result;
  },

  /** `reclaim HOST OTHER` retires the other host, and takes over its addresses before `peers rm`. */
  async reclaim(context, name) {
    const other = context.world.host(name)!;
    let result: unknown;
    await retire(context, [other], async () => {
      result = await reclaim(context, other);
      return removeHost(context, other);
    });
    return result;
  },

  /** `slip HOST OTHER SECONDS` revokes a permanent host, and undoes that after the time. */
  async slip({ world, host }, name, seconds) {
    const other = world.host(name)!;
    const node = other.nodeName;
    const key = await keyOf({ world, host }, other);
    world.revoked = other;
    const revoked = await world.command(host, (daemon, isRepeat) =>
      daemon.api(identityApi.revoke, { node, ...(isRepeat && key) }),
    );
    await world.wait(Number(seconds) * 1_000);
    world.revoked = undefined;
    if (revoked instanceof Refusal) return revoked;
    if (host.daemon!.cluster.node.members().has(node))
      throw new Broken('durable', `${name} is a member on ${host.name}, which has revoked it`);

    // The host counts as revoked wherever this decision has not arrived, and for good if it is lost.
    const admission = {};
    world.admissions.set(admission, other);
    world.knowledge.learn(host.name, admission);
    world.backups.delete(host);

    // The name of a reinstalled host has several revoked keys.
    const { fingerprint } = revoked.identity;
    return world.command(host, (daemon) => daemon.api(identityApi.revoke, { node, fingerprint, undo: true }));
  },

  /** `leave HOST` takes the host out of the cluster, until `rejoin` or its next start. */
  leave({ world, host }) {
    world.left.add(host);
    return world.command(host, (daemon) => daemon.api(gossipApi.leave));
  },

  /** `rejoin HOST OTHER` runs `overlayd join` with the address of the other host. */
  async rejoin({ world, host }, name) {
    const addresses = [world.host(name)!.ip];

    const result = await world.command(host, (daemon) => daemon.api(gossipApi.join, { addresses }));
    if (!(result instanceof Refusal)) world.left.delete(host);
    return result;
  },

  /** `reset HOST` runs `leave --forget`. The host keeps its containers, and joins as after `reinstall`. */
  reset({ world, host }) {
    return readmit(world, host, issuerFor(world, host)!, async () => {
      const before = host.daemon;
      world.exceptions.begin('removal', host);
      world.dispossess(host);
      world.cancelledTokens.delete(host);
      world.left.add(host);
      host.environment = {};

      const forget = () => world.command(host, (daemon) => daemon.api(clusterApi.forget));
      let result = await forget();
      // The host's `overlayd join` may still be running. The refusal then says to try again.
      if (result instanceof Refusal && result.code === 'OVL_BUSY') {
        await world.wait(SPREAD_MS);
        result = await forget();
      }
      if (result instanceof Refusal && result.code !== undefined) throw new Error(result.message);
      await world.wait(SPREAD_MS, () => host.daemon !== undefined && host.daemon !== before);
      world.knowledge.replace(host.name, []);
    });
  },
} satisfies Record<string, Step>;

const MISHAPS = {
  /** `cut HOST...` separates these hosts from all others. */
  cut({ world, host }, ...others) {
    const side = Math.max(0, ...world.sides.values()) + 1;
    for (const each of world.hosts)
      if (each === host || others.includes(each.name)) world.sides.set(each, side);
    world.applySides();
  },

  kill: ({ host }) => host.kill(),

  async stop({ world, host }) {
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
    host.kill();
    host.nodeName = name;
    return start(world, host);
  },

  /** A power cut, which ends the host's containers and loses what is not synced. */
  reboot({ world, host }) {
    world.containers = world.containers.filter((each) => each.host !== host);
    host.cutPower();
    return start(world, host);
  },

  /** `damage HOST [FILE]` restarts the host with a truncated state file. */
  damage({ world, host }, file = 'rules.json') {
    host.kill();
    host.damage(file);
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
    wipe(world, host, true);
    world.exceptions.begin('restore', host);
    world.knowledge.replace(host.name, world.backups.get(host)!);
    for (const [retired, remover] of world.removers)
      if (remover === host && !world.knowledge.knows(host.name, retired)) world.unremoved.add(retired);
    return start(world, host);
  },

  /** `reinstall HOST` erases a permanent host, which then joins with a token from `invite --replace`. */
  reinstall({ world, host }, anyway) {
    return readmit(world, host, issuerFor(world, host, anyway)!, () => wipe(world, host, false));
  },

  /** `replace HOST` erases an ephemeral host, which then joins with its token as a new instance. */
  replace: ({ world, host }) => replaceInstance(world, host),
} satisfies Record<string, Step>;

export const STEPS: Record<Verb, Step> = { ...NETWORK_STEPS, apply, ...MEMBERSHIP, ...MISHAPS };

async function replaceInstance(world: World, host: Host): Promise<void> {
  wipe(world, host, false);
  world.backups.delete(host);
  world.exceptions.begin('admission', host);
  world.knowledge.replace(host.name, []);
  await start(world, host);
  await world.wait(3 * CONTACT_MS, () => host.daemon?.cluster.control.isMember === true);
}

export async function start(world: World, host: Host): Promise<void> {
  world.noteContacts();
  if (host.process === undefined) {
    world.left.delete(host);
    host.start();
  }
  await world.wait(SPREAD_MS, () => host.daemon !== undefined);
  if (host.daemon === undefined) throw new Error(`the daemon on ${host.name} does not start`);
}

export async function join(world: World, host: Host, token: string): Promise<void> {
  const isAdmitted = (): boolean => host.daemon?.cluster.control.isMember === true;
  host.environment = host.isEphemeral ? { OVERLAYD_JOIN: token } : {};
  await start(world, host);

  // The history continues before `overlayd join` returns, as after an unattended start.
  const { daemon, process } = host;
  let refusal = '';
  const noteRefusal = (error: Error): void => {
    if (!(error instanceof host.program.OverlaydError)) process!.fail(error);
    refusal = `: ${error.message}`;
  };
  if (!host.isEphemeral) process!.post(() => void daemon!.api(clusterApi.join, { token }).catch(noteRefusal));

  await world.wait(60_000, isAdmitted);
  if (!isAdmitted()) throw new Error(`${host.name} was not admitted${refusal}`);
}

/** A newcomer gets the issuer's networks with its admission, but not their rules, ports or containers. */
async function admit(
  world: World,
  host: Host,
  issuer: Host,
  token: string,
  networks?: string,
): Promise<void> {
  const ports = [...world.networks.values()].flatMap(({ port }) => port.changes);
  const later = new Set<object>([...world.containers, ...ports]);
  const facts = world.factsWithoutRules(issuer).filter((fact) => !later.has(fact));
  world.exceptions.begin('admission', host);

  world.invitations.push([issuer, host]);
  world.knowledge.replace(host.name, []);
  await join(world, host, token);
  world.left.delete(host);
  world.roles.forget(host);
  if (networks !== undefined) noteWorker(world, host, networks);

  const admission = {};
  world.admissions.set(admission, host);
  world.knowledge.learn(issuer.name, admission);
  world.knowledge.replace(host.name, [...facts, admission]);
}

/** Admits a new key under the host's name, with a token from `invite --replace`. */
async function readmit(world: World, host: Host, issuer: Host, loseKey: () => unknown): Promise<unknown> {
  const networks = listOf(issuer.daemon!.cluster.node.members().get(host.nodeName)?.grant?.networks);
  const invited = await world.command(issuer, (daemon) =>
    daemon.api(clusterApi.invite, { replace: host.nodeName, ...inviteWith(networks) }),
  );
  if (invited instanceof Refusal) return invited;

  await loseKey();
  world.backups.delete(host);
  await admit(world, host, issuer, invited.token, networks);
  return `admitted by ${issuer.name}`;
}

/** A command that is repeated after a crash needs the fingerprint, because the key may be revoked already. */
async function keyOf(
  { world, host }: Actor,
  { nodeName }: Host,
): Promise<{ fingerprint: string } | undefined> {
  const keys = await world.read(host, ({ identities }) => identities.list());
  const pinned = keys!.find(({ name, state }) => name === nodeName && state === 'pinned');
  return pinned && { fingerprint: pinned.fingerprint };
}

function removeHost({ world, host }: Actor, other: Host, more: { andInvited?: true } = {}): Promise<unknown> {
  return world.command(host, (daemon) => daemon.api(removalApi.remove, { name: other.nodeName, ...more }));
}

/** Switches the other hosts off for ever, and then runs the command that removes them. */
async function retire(
  { world, host }: Actor,
  others: readonly Host[],
  remove: () => Promise<unknown>,
): Promise<unknown> {
  for (const other of others) {
    wipe(world, other, false);
    world.left.delete(other);
    world.exceptions.begin('retirement', other);
  }
  world.hosts = world.hosts.filter((each) => !others.includes(each));
  world.retired.push(...others);

  const result = await remove();
  if (result instanceof Refusal) return result;

  for (const other of others) {
    world.knowledge.learn(host.name, other);
    world.removers.set(other, host);
    world.removedAtMs.set(other, world.scheduler.now);
  }

  await repeatOvertakenRemovals({ world, host }, others);
  return result;
}

/**
 * A removal can be on its way while its author is removed. It then counts only on some hosts, until an
 * operator repeats it.
 */
async function repeatOvertakenRemovals({ world, host }: Actor, authors: readonly Host[]): Promise<void> {
  for (const [retired, remover] of world.removers) {
    const isRecent = world.scheduler.now - world.removedAtMs.get(retired)! < SPREAD_MS;
    const isMember = host.daemon!.cluster.node.members().has(retired.nodeName);
    if (!authors.includes(remover) || !isRecent || !isMember) continue;

    const result = await removeHost({ world, host }, retired);
    if (result instanceof Refusal) throw new Error(result.message);
    world.knowledge.learn(host.name, retired);
    world.removers.set(retired, host);
  }
}

/** Runs `networks reclaim` once the host has listed the other one as down for ten seconds. */
async function reclaim({ world, host }: Actor, { nodeName }: Host): Promise<unknown> {
  const isUp = (): boolean => ['alive', 'suspect'].includes(host.daemon!.swim.member(nodeName)?.state ?? '');
  if (!world.isWhole) world.exceptions.begin('reclaim', host);
  await world.wait(CONTACT_MS, () => !isUp());
  await world.wait(SPREAD_MS);

  const result = await world.command(host, (daemon) => daemon.api(ipamApi.reclaim, { host: nodeName }));
  if (result instanceof Refusal) return result;

  for (const { network } of result.filter(({ refused }) => refused === undefined)) {
    const listed = await world.read(host, (daemon) => daemon.api(ipamApi.ranges, undefined, network));
    if (listed?.ranges.some((range) => range.host === nodeName))
      throw new Broken('durable', `${nodeName} keeps a range of ${network} that ${host.name} has reclaimed`);
  }
  return result;
}

/** A worker loses its addresses in the networks that its new list lacks. */
function expectLosses(world: World, worker: Host, list: string): void {
  const lost = [...world.networks.values()].filter(
    ({ name }) => list !== '*' && !namesIn(list).includes(name),
  );

  const isRegranted = (network: Network): boolean =>
    !lost.includes(network) && network.dispossessed.has(worker);
  if (world.exceptions.has(worker, 'demotion') && [...world.networks.values()].some(isRegranted))
    world.exceptions.begin('regrant', worker);

  if (lost.length > 0) world.exceptions.begin('demotion', worker);
  world.dispossess(worker, lost);
}

/**
 * A role is signed, so it counts like an admission: it is lost with its signer, unless the others know it.
 */
async function changeRole(
  { world, host }: Actor,
  request: RoleRequest,
  facts: readonly object[],
): Promise<RoleChange | Refusal> {
  for (const fact of facts) world.admissions.set(fact, undefined);

  const send = (body: RoleRequest) => world.command(host, (daemon) => daemon.api(clusterApi.setRole, body));
  // A second attempt would change the order of commands that run at the same time.
  const isOverlapping = world.knowledge.overlap !== undefined;
  let result = await send(isOverlapping ? { ...request, force: true } : request);
  if (result instanceof Refusal && result.code === 'OVL_NETWORK_IN_USE')
    result = await send({ ...request, force: true });
  if (!(result instanceof Refusal)) for (const fact of facts) world.knowledge.learn(host.name, fact);
  return result;
}

export function noteWorker(world: World, host: Host, networks: string): void {
  world.roles.of(host, host.daemon!.identities.keyHex, networks);
}

const inviteWith = (networks: string | undefined): InviteRequest =>
  networks === undefined ? {} : { worker: true, allowedNetworks: namesIn(networks) };

function wipe(world: World, host: Host, isRestored: boolean): void {
  world.containers = world.containers.filter((each) => each.host !== host);
  world.taps = world.taps.filter((each) => each.host !== host);
  world.cancelledTokens.delete(host);
  world.dispossess(host);
  host.replaceDisk(isRestored);
}
