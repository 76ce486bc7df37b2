/**
 * Tells the model what a request does to a network, its rules or its port. The steps of network-steps.ts and
 * apply-step.ts give the request as a function.
 *
 * No request is repeated after a crash of its daemon. It may then have taken effect or not.
 */
import type { NetworkCreate } from '../../agent/platform/config/schema.ts';
import { optionOf } from '../../agent/overlay/networks/options.ts';
import type { Daemon, Host } from './host.ts';
import { Setting } from './knowledge.ts';
import { Broken, optionsIn, outboundOn, portsOn, projectOn, rulesOn } from './promises.ts';
import { clockOf } from './step-context.ts';
import type { Actor, Context } from './step-context.ts';
import { Refusal } from './world.ts';
import type { Network } from './world.ts';

/** The value that a command gives a setting. A function reads a value that the command only copies. */
export type Assignment = readonly [setting: Setting, value: string | (() => string)];

type Send<Answer = unknown> = (daemon: Daemon) => Promise<Answer>;

interface Outcome {
  readonly id?: string | undefined;
  readonly changed?: boolean | undefined;
  readonly encrypted?: boolean | undefined;
  readonly labels?: Record<string, string> | undefined;
  readonly unconfirmed?: string[] | undefined;
  readonly warnings?: string[] | undefined;
}

const isGone = ({ daemon }: Pick<Host, 'daemon'>, { id }: Network): boolean =>
  daemon?.networks.open.definitions.isGone(id) === true;

/** `rules` are those that the request stores with the network. */
export async function createNetwork(
  context: Context,
  { name, labels = {}, encrypted }: NetworkCreate,
  send: Send<Outcome>,
  rules: readonly Assignment[] = [],
): Promise<unknown> {
  const { world, promises, host } = context;
  const isPlain = encrypted === false || labels['overlayd.encrypted'] === 'false';
  // The previous release creates unencrypted networks.
  const isDefault =
    host.daemon?.cluster.node.cluster !== undefined && host.daemon.cluster.isEncryptedByDefault();
  // Docker's request keeps an unencrypted network as it was.
  const mayKeep = 'overlayd.docker' in labels;
  const mustEncrypt = ((isDefault && !mayKeep) || promises.expectsEncryption(host, name)) && !isPlain;
  const predecessors = [...world.networks.values()].filter(
    (each) => each.name === name && isGone(host, each),
  );
  const isDiverted = promises.expectsEgressHosts(host, name) && !('overlayd.egress-via' in labels);

  let answer: Outcome | undefined;
  const refusal = await change(context, rules, async (daemon) => (answer = await send(daemon)));
  if (refusal?.code !== undefined) return refusal;

  // After a crash, the user looks whether the network exists.
  const created = refusal === undefined ? answer : host.daemon!.networks.open.definitions.find(name);
  if (created === undefined) return refusal;
  if (world.networks.has(created.id!)) return refusal ?? new Refusal('the network exists');

  if (mustEncrypt && !created.encrypted)
    throw new Broken('encrypted', `${host.name} has created ${name} without encryption`);
  if (isPlain && created.encrypted)
    throw new Broken('durable', `${host.name} has encrypted ${name} against the request`);
  if (isDiverted && optionOf(created, 'egressVia') === 'none')
    throw new Broken('diverted', `${host.name} has created ${name} without egress hosts`);

  const settings = Object.entries(optionsIn(created)).map(([key, value]) => [
    key,
    new Setting(world.knowledge, value),
  ]);
  const network: Network = {
    id: created.id!,
    name,
    creator: host,
    options: Object.fromEntries(settings),
    port: new Setting(world.knowledge, ''),
    predecessors,
    dispossessed: new Set(),
    mayLackPool: refusal !== undefined,
  };

  if (isDefault && created.encrypted) network.encryptions = [network];

  world.networks.set(network.id, network);
  world.knowledge.learn(host.name, network);
  return refusal ?? network.id;
}

export async function encrypt(
  { world, promises, host }: Context,
  network: Network,
  send: Send<Outcome>,
): Promise<unknown> {
  const members = [...host.daemon!.cluster.node.members().keys()];
  const result = await world.attempt(host, send);
  if (result instanceof Refusal) return result;

  promises.checkConfirmations(host, network, members, result.unconfirmed!);
  if (result.changed) {
    const fact = {};
    (network.encryptions ??= []).push(fact);
    world.knowledge.learn(host.name, fact);
  }
  return [`changed=${result.changed}`, ...(result.warnings ?? [])].join(' ');
}

export async function removeNetwork(
  { world, host }: Actor,
  name: string,
  isForced: boolean,
  send: Send<Outcome>,
): Promise<unknown> {
  // The command first asks the other hosts, and twins may merge meanwhile.
  const before = [...world.networks.values()].filter((each) => each.name === name && !isGone(host, each));
  const containers = world.containers.filter((each) => each.network.name === name);
  // A forced removal disconnects the host's own containers before the command returns.
  if (isForced && world.roles.isAdmin(host))
    for (const container of containers) container.mayLoseNetwork = true;

  const asked = host.daemon;
  const removed = await world.attempt(host, send);
  if (removed instanceof Refusal && removed.code !== undefined) return removed;

  // A removed host may be restarting to join again when its command returns.
  const daemon = host.daemon ?? (removed instanceof Refusal ? undefined : asked);
  for (const network of before.filter((each) => isGone({ daemon }, each))) {
    world.knowledge.learn(host.name, (network.removal ??= {}));
    for (const container of containers)
      if (isForced || container.mayBeForgotten || !world.knowledge.knows(host.name, container))
        container.mayLoseNetwork = true;
  }
  if (removed instanceof Refusal) return removed;

  const network = world.networks.get(removed.id!);
  if (network !== undefined && network.removal === undefined)
    throw new Broken('durable', `${name} is not removed on ${host.name}`);
  return [removed.id, ...(removed.warnings ?? [])].join(' ');
}

/** Each network has one mesh port. An empty `port` closes it. */
export async function changePort(
  context: Context,
  network: Network,
  port: string,
  send: Send,
): Promise<Refusal | undefined> {
  const { world, host } = context;
  const { name } = network;
  // The command closes the ports of merged twins. The new port stays with its network if they separate.
  const twins = [...world.networks.values()].filter((each) => world.networkOn(host, each.id) === network);
  const values = twins.map((each): Assignment => [each.port, each === network ? port : '']);

  const refusal = await change(context, values, send);

  const labels = host.daemon!.networks.open.definitions.find(network.id)?.labels ?? {};
  if (refusal?.code === 'OVL_MESH' && optionOf({ labels }, 'hostGateway'))
    throw new Broken('durable', `${host.name} refuses a mesh port of ${name}: ${refusal.message}`);

  const ports = portsOn(host.daemon!, network.id).join();
  const isOnlyCommand = world.knowledge.overlap === undefined;
  // A change by a host with a faster clock can arrive at once, and win.
  if (refusal === undefined && isOnlyCommand && !network.port.valuesOn(host.name).includes(ports))
    throw new Broken('durable', `the mesh port of ${name} on ${host.name} is "${ports}", and not "${port}"`);
  return refusal;
}

/** A change replaces all stored rules of a network, so it also sets those that it keeps. */
export function storedRules(
  { world, host }: Context,
  name: string,
  given: { rule?: string; list?: string; entry?: string } = {},
): Assignment[] {
  const { rule, list, entry } = given;
  const { content, outbound, project, exist } = world.rulesOf(name);

  return [
    [content, rule ?? (() => rulesOn(host.daemon!, name))],
    [outbound, list ?? (() => outboundOn(host.daemon!, name))],
    [project, entry ?? (() => projectOn(host.daemon!, name))],
    [exist, rule === undefined ? () => rulesOn(host.daemon!, name) && 'yes' : rule && 'yes'],
  ];
}

export async function change(
  { world, host }: Context,
  values: readonly Assignment[],
  send: Send,
): Promise<Refusal | undefined> {
  const possible = values.map(([setting]) => setting.valuesOn(host.name));
  const facts = values.map(([setting, value]) => {
    const isCopy = typeof value === 'function';
    return setting.begin(host.name, clockOf(world, host), isCopy ? value() : value, isCopy);
  });
  const isWorker = host.daemon?.networks.open.definitions.role.isWorker === true;

  const result = await world.attempt(host, send);
  const refusal = result instanceof Refusal ? result : undefined;

  // A worker's command succeeds only if it changes nothing.
  if (isWorker || refusal?.hasChangedNothing) {
    for (const [index, [setting]] of values.entries()) setting.cancel(facts[index]!);
    return refusal;
  }

  for (const [index, fact] of facts.entries()) {
    // An earlier change may have arrived while the command waited, and the command has then copied that one.
    const [, value] = values[index]!;
    // The daemon of a removed ephemeral host may be restarting by now.
    const isReadable = typeof value === 'function' && host.daemon !== undefined;
    if (isReadable && fact.overlap === undefined && possible[index]!.includes(value())) fact.value = value();
    if (refusal === undefined) world.knowledge.learn(host.name, fact);
  }
  return refusal;
}
