/**
 * Says when a step (steps.ts) is possible. A history skips an impossible step, and the generator chooses
 * hosts for which a step is possible. No condition changes the world.
 */
import type { Host } from './host.ts';
import type { World } from './world.ts';

type Condition = (world: World, host: Host, ...words: string[]) => boolean;

const always: Condition = () => true;
const runs: Condition = (_, { daemon }) => daemon !== undefined;
const administers: Condition = (world, host) => runs(world, host) && world.roles.isAdmin(host);
const invites: Condition = (world, host) => administers(world, host) && !host.isEphemeral;
const hasNetwork: Condition = (world, host, name) => world.networkOn(host, name) !== undefined;
const hasContainer: Condition = (world, host, name) =>
  runs(world, host) && world.containersOn(host, name).length > 0;

/** The first word must name another host, for which the condition holds. */
function withOther(holds: (world: World, host: Host, other: Host) => boolean): Condition {
  return (world, host, name) => {
    const other = world.host(name);
    return other !== undefined && other !== host && holds(world, host, other);
  };
}

const memberOn = ({ daemon }: Host, { nodeName }: Host) => daemon?.cluster.node.members().get(nodeName);

const areAdmissionsKnown = ({ hosts, admissions, knowledge }: World): boolean =>
  [...admissions.keys()].every((fact) => hosts.every(({ name }) => knowledge.knows(name, fact)));

/** Whether a newcomer has met only this host. Without it, the newcomer has no address to dial. */
function isOnlyContact(world: World, contact: Host): boolean {
  const knows = ({ daemon }: Host, { nodeName }: Host): boolean =>
    daemon?.cluster.node.addressOf(nodeName) !== undefined;

  const rest = world.hosts.filter((each) => each !== contact);
  const isStranger = (host: Host): boolean =>
    rest.every((each) => each === host || !(knows(host, each) || knows(each, host)));
  return rest.length > 1 && rest.some((each) => runs(world, each) && isStranger(each));
}

/**
 * Excluding a permanent host cancels the group's token. It also excludes the hosts that it has admitted
 * unknown to the others, which then need a new token.
 */
function mayExclude(world: World, host: Host, other: Host): boolean {
  if (!invites(world, host) || memberOn(host, other) === undefined || isOnlyContact(world, other))
    return false;
  return (
    other.isEphemeral || (areAdmissionsKnown(world) && !world.hosts.some(({ isEphemeral }) => isEphemeral))
  );
}

const mayExcludePermanent = withOther(
  (world, host, other) => !other.isEphemeral && mayExclude(world, host, other),
);

/** The same holds for a demotion, but a host that cannot issue the ephemeral token does not cancel it. */
function mayDemote(world: World, host: Host, other: Host): boolean {
  const isIssuer = host
    .daemon!.cluster.node.invitations()
    .some(({ isEphemeral, issuers }) => isEphemeral && issuers.includes(other.nodeName));
  const isFit = !other.isEphemeral && !isIssuer && other.nodeName === other.name;
  return isFit && !host.isEphemeral && areAdmissionsKnown(world);
}

const mayChangeWorker = withOther(
  (world, host, other) =>
    administers(world, host) && !other.isEphemeral && memberOn(host, other)?.grant !== undefined,
);

/** The host that can admit a new key under this host's name. */
export function issuerFor(world: World, host: Host, anyway?: string): Host | undefined {
  const mayIssue = (each: Host): boolean => (anyway ? invites(world, each) : mayExclude(world, each, host));
  return world.besides(host).find((each) => each !== host && !world.left.has(each) && mayIssue(each));
}

const CONDITIONS = {
  create: runs,
  update: hasNetwork,
  divert: (world, host, name, ...others) =>
    hasNetwork(world, host, name) && others.every((other) => world.host(other) !== undefined),
  encrypt: hasNetwork,
  rm: runs,
  purge: runs,
  confirm: runs,
  rules: runs,
  project: runs,
  confine: hasNetwork,
  apply: runs,
  publish: hasNetwork,
  unpublish: hasNetwork,
  run: hasNetwork,
  scale: hasNetwork,
  resolve: hasContainer,
  alias: hasContainer,
  down: hasContainer,
  block: hasNetwork,
  attach: hasNetwork,
  detach: (world, host, name) => runs(world, host) && world.tapOn(host, name) !== undefined,
  join: (world, host, name) =>
    invites(world, host) &&
    !world.left.has(host) &&
    ![...world.hosts, ...world.retired].some((each) => each.name === name),
  cancel: invites,
  knock: (world, host) => invites(world, host) && !world.left.has(host) && world.cancelledTokens.has(host),
  demote: withOther((world, host, other) => {
    const member = memberOn(host, other);
    if (member === undefined || !administers(world, host)) return false;
    return member.grant !== undefined || mayDemote(world, host, other);
  }),
  grant: mayChangeWorker,
  promote: mayChangeWorker,
  checkpoint: (world, host) => world.isWhole && administers(world, host) && !world.hasCheckpoint,
  expel: withOther((world, host, other) => other.isEphemeral && mayExclude(world, host, other)),
  tidy: (world, host, name) => administers(world, host) && !host.daemon!.cluster.node.members().has(name),
  retire: withOther(mayExclude),
  reclaim: mayExcludePermanent,
  forget: mayExcludePermanent,
  slip: mayExcludePermanent,
  // The model follows no chain of invitations, and no host that has had several keys.
  uproot: withOther((world, host, other) => {
    const invited = world.invitedBy(other);
    const admissionsOf = (each: Host): number => world.invitations.filter(([, to]) => to === each).length;
    const isLeaf = (each: Host): boolean => world.hosts.includes(each) && world.invitedBy(each).length === 0;

    const isSimple = invited.every(isLeaf) && [other, ...invited].every((each) => admissionsOf(each) === 1);
    return invited.length > 0 && !invited.includes(host) && isSimple && mayExclude(world, host, other);
  }),
  leave: (world, host) =>
    !host.isEphemeral &&
    world.hosts.length > 1 &&
    world.left.size === 0 &&
    world.hosts.every(({ daemon }) => daemon),
  rejoin: withOther(
    (world, host, other) =>
      world.left.has(host) &&
      !world.left.has(other) &&
      runs(world, host) &&
      world.besides(host).includes(other),
  ),
  // A host cannot join while it uses a network that conflicts with one of the issuer's, or a pool in which
  // it has taken over the ranges of a host that the issuer still lists.
  reset(world, host) {
    const issuer = runs(world, host) && !host.isEphemeral ? issuerFor(world, host) : undefined;
    const isShared = ({ id }: { id: string }): boolean =>
      issuer!.daemon!.networks.open.definitions.find(id) !== undefined;
    if (issuer === undefined) return false;

    const isUnheard = (retired: Host): boolean =>
      world.knowledge.knows(host.name, retired) && memberOn(issuer, retired) !== undefined;
    if (world.retired.some(isUnheard) && world.containers.some((each) => each.host === host)) return false;

    // The issuer may not yet have a twin that has merged on this host.
    const { definitions } = host.daemon!.networks.open;
    const known = [...world.networks.values()].filter(({ id }) => definitions.find(id) !== undefined);
    return [...definitions.all(), ...known].every(isShared);
  },
  cut: always,
  kill: (_, host) => host.process !== undefined,
  stop: runs,
  start: (_, host) => host.process === undefined,
  restart: always,
  rename: (world, host, name) => world.roles.isAdmin(host) && host.nodeName !== name,
  reboot: always,
  damage: always,
  clock: always,
  backup: always,
  restore: (world, host) => world.backups.has(host),
  reinstall: (world, host, anyway) => !host.isEphemeral && issuerFor(world, host, anyway) !== undefined,
  replace: (_, host) => host.isEphemeral,
} satisfies Record<string, Condition>;

export type Verb = keyof typeof CONDITIONS;

/** The model follows these steps while they run at the same time (overlap.ts). */
const OVERLAPPING: readonly string[] = [
  'update',
  'divert',
  'encrypt',
  'rules',
  'project',
  'confine',
  'apply',
  'publish',
  'unpublish',
  'run',
  'demote',
  'grant',
] satisfies Verb[];

/** The start of a line such as `crash 2 rm a red` (crash.ts). */
export interface Interruption {
  readonly kind: 'crash' | 'blackout';
  readonly changes: number;
}

interface Command {
  readonly step: string;
  readonly verb: string;
  readonly delayMs: number;
  readonly interruption: Interruption | undefined;
}

/** Splits a line into its steps. */
export function commandsOf(line: string): Command[] {
  return line.split('&').map((part) => {
    const [, delay = '0', kind, changes, step = ''] = /^(?:\+(\d+) |(crash|blackout) (\d+) )?(.*)$/.exec(
      part.trim(),
    )!;
    const interruption = kind ? { kind: kind as Interruption['kind'], changes: Number(changes) } : undefined;
    return { step, verb: step.split(' ')[0]!, delayMs: Number(delay), interruption };
  });
}

/** Whether all steps of the line are possible. Throws if a verb is unknown, or cannot overlap. */
export function isPossible(world: World, line: string): boolean {
  const commands = commandsOf(line);
  const solitary = commands.find(({ verb }) => !OVERLAPPING.includes(verb));
  if (commands.length > 1 && solitary !== undefined)
    throw new Error(`"${solitary.verb}" cannot run at the same time as another step`);

  return commands.every(({ step }) => isStepPossible(world, step));
}

/** `wait` and `heal` need no host, and are always possible. */
function isStepPossible(world: World, line: string): boolean {
  const [verb = '', name = '', ...words] = line.split(' ');
  if (verb === 'wait' || verb === 'heal') return true;
  if (!(verb in CONDITIONS)) throw new Error(`"${line}" is not a step`);

  const host = world.host(name);
  const condition: Condition = CONDITIONS[verb as Verb];
  return host !== undefined && condition(world, host, ...words);
}
