/** The steps of a history (steps.ts) that change networks, their rules and ports, or their containers. */
import { OPTION_KEYS, STORED_OPTIONS } from '../../proto/networks/options.ts';
import { ipamApi } from '../../agent/overlay/ipam/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { optionOf } from '../../agent/overlay/networks/options.ts';
import { portsApi } from '../../agent/overlay/ports/api.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import type { Daemon, Host } from './host.ts';
import { Setting } from './knowledge.ts';
import { Broken, NETWORKS, meshPortOf, optionsIn, outboundOn, portsOn, rulesOn } from './promises.ts';
import { clockOf } from './step-context.ts';
import type { Actor, Context, Step } from './step-context.ts';
import { Refusal } from './world.ts';
import type { Container, Network, World } from './world.ts';

/** The value that a command gives a setting. A function reads a value that the command only copies. */
type Assignment = readonly [setting: Setting, value: string | (() => string)];

const prefixOf = (network: string): string => `10.${60 + NETWORKS.indexOf(network)}.0`;

/** Every container has this alias. */
const SERVICE = 'db';

export const NETWORK_STEPS = {
  /** `create HOST NETWORK [OPTION=VALUE ...]` */
  async create({ world, promises, host }, name, ...given) {
    const labels = Object.fromEntries(given.map((option) => `overlayd.${option}`.split('=')));
    const request = { name, subnets: [`${prefixOf(name)}.0/24`], labels };
    const inherits = promises.expectsEncryption(host, name) && !given.includes('encrypted=false');
    const predecessors = [...world.networks.values()].filter(
      (each) => each.name === name && isGone(host, each),
    );
    const isDiverted = promises.expectsEgressHosts(host, name) && !('overlayd.egress-via' in labels);

    const created = await world.command(host, (daemon) => daemon.api(networksApi.create, request));
    if (created instanceof Refusal) return created;
    if (created.changed && inherits && !created.encrypted)
      throw new Broken('encrypted', `${host.name} has created ${name} without encryption`);
    if (created.changed && isDiverted && optionOf(created, 'egressVia') === 'none')
      throw new Broken('diverted', `${host.name} has created ${name} without egress hosts`);
    if (world.networks.has(created.id!)) return new Refusal('the network exists');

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
    };

    world.networks.set(network.id, network);
    world.knowledge.learn(host.name, network);
    return network.id;
  },

  /** `update HOST NETWORK OPTION=VALUE` */
  update(context, name, option) {
    const [optionName, value = ''] = option.split('=');
    const key = OPTION_KEYS.find((each) => STORED_OPTIONS[each].name === optionName)!;
    const network = networkOn(context, name);
    const update = { [key]: { true: true, false: false }[value] ?? value };
    return change(context, [[network.options[key]!, value]], (daemon) =>
      daemon.api(networksApi.update, update, network.id),
    );
  },

  /** `divert HOST NETWORK [EGRESS HOST ...]` sets `egress-via` for the Internet, or turns it off. */
  divert(context, name, ...others) {
    const network = networkOn(context, name);
    const egressVia =
      [...new Set(others)].map((other) => `internet@${context.world.host(other)!.nodeName}`).join('+') ||
      'none';
    return change(context, [[network.options['egressVia']!, egressVia]], (daemon) =>
      daemon.api(networksApi.update, { egressVia }, network.id),
    );
  },

  /** `encrypt HOST NETWORK` */
  async encrypt(context, name) {
    const { world, promises, host } = context;
    const network = networkOn(context, name);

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
  rm: (context, name) => removeNetwork(context, name, false),

  /** `purge HOST NETWORK` runs `networks rm --force`. */
  purge: (context, name) => removeNetwork(context, name, true),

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
    const { policy } = optionsIn(context.host.daemon!.networks.open.definitions.find(name)!);
    const values = storedRules(context, name, { list: `*,host:${port}` });
    if (policy === 'off' || policy === 'audit') values.push([network.options['policy']!, 'labels']);
    return change(context, values, (daemon) =>
      daemon.api(networksApi.update, { allowOut: [`host:${port}`] }, network.id),
    );
  },

  /** `publish HOST NETWORK PORT` leads the network's mesh port to this port of its containers. */
  publish: (context, name, port) => changePort(context, name, port),

  /** `unpublish HOST NETWORK` */
  unpublish: (context, name) => changePort(context, name, ''),

  /** `run HOST NETWORK CONTAINER [LAST BYTE OF ITS FIXED ADDRESS]` */
  async run(context, networkName, name, fixed) {
    const { world, promises, host } = context;
    const network = networkOn(context, networkName);
    const netns = `/run/netns/${name}`;
    const isFixed = fixed !== undefined;
    const container: Container = {
      name,
      host,
      network,
      netns,
      isFixed,
      exceptions: world.exceptions.current,
    };
    if (network.removal) container.mayLoseNetwork = true;

    const checkStart = promises.expectStart(container);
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
      daemon.api(attachmentsApi.add, { ...request, ips, groups: 'db', aliases: [SERVICE] }),
    );
    checkStart(result instanceof Refusal ? result : undefined);
    if (result instanceof Refusal) {
      forget(world, container);
      return result;
    }

    container.exceptions = [...container.exceptions, ...world.exceptions.current];
    container.attachment = { id: result.id, ip: result.addresses[0]!.cidr.split('/')[0]! };
    world.knowledge.learn(host.name, container);
    promises.checkAddresses();
    promises.checkEgress(container);
    return container.attachment.ip;
  },

  /** `alias HOST NETWORK NAME` gives the host's newest container on the network another name. */
  async alias({ world, host }, name, alias) {
    const container = world.containersOn(host, name).at(-1)!;

    const result = await world.command(host, (daemon) =>
      daemon.api(attachmentsApi.describe, { aliases: [SERVICE, alias] }, container.attachment!.id),
    );
    if (result instanceof Refusal) return result;
    return (container.alias = alias);
  },

  /** `down HOST NETWORK` ends the host's containers on the network. */
  async down({ world, host }, name) {
    for (const container of world.containersOn(host, name)) {
      forget(world, container);
      await world.command(host, (daemon) =>
        daemon.api(attachmentsApi.remove, undefined, container.attachment!.id),
      );
    }
  },

  /** `block HOST NETWORK` reserves a macvlan block, as `overlayd docker-command` does. */
  async block(context, name) {
    const { world, host } = context;
    const network = networkOn(context, name);

    const result = await world.command(host, (daemon) =>
      daemon.api(ipamApi.dockerRange, { size: 8 }, network.id),
    );
    if (result instanceof Refusal) return result;
    // The block of a host under an exception may have another owner.
    if (!world.exceptions.current.some(({ mistaken }) => mistaken.has(host)))
      world.blocks.push({ host, network, name: result.ipRange });
    return result.ipRange;
  },

  /** `attach HOST NETWORK` */
  async attach(context, name) {
    const { world, host } = context;
    const network = networkOn(context, name);
    const tap = `tap-${name}`;

    const result = await world.command(host, (daemon) => daemon.api(networksApi.attach, { tap }, network.id));
    if (result instanceof Refusal) return result;
    if (world.tapOn(host, name) === undefined) world.taps.push({ host, network, name: tap });
    return tap;
  },

  /** `detach HOST NETWORK` */
  async detach({ world, host }, name) {
    const tap = world.tapOn(host, name)!;

    const result = await world.command(host, (daemon) => daemon.api(networksApi.detach, {}, tap.network.id));
    if (result instanceof Refusal) return result;
    world.taps = world.taps.filter((each) => each !== tap);
    if (host.machine.interfaces.has(tap.name))
      throw new Broken('durable', `${host.name} still has ${tap.name}`);
    return undefined;
  },
} satisfies Record<string, Step>;

async function removeNetwork({ world, host }: Actor, name: string, isForced: boolean): Promise<unknown> {
  // The command first asks the other hosts, and twins may merge meanwhile.
  const before = [...world.networks.values()].filter((each) => each.name === name && !isGone(host, each));
  const containers = world.containers.filter((each) => each.network.name === name);
  // A forced removal disconnects the host's own containers before the command returns.
  if (isForced && world.roles.isAdmin(host))
    for (const container of containers) container.mayLoseNetwork = true;

  const query = isForced ? { force: 'true' } : {};
  const removed = await world.command(host, (daemon) =>
    daemon.api(networksApi.remove, undefined, name, query),
  );
  if (removed instanceof Refusal) return removed;

  for (const network of before.filter((each) => isGone(host, each))) {
    world.knowledge.learn(host.name, (network.removal ??= {}));
    for (const container of containers)
      if (isForced || container.mayBeForgotten || !world.knowledge.knows(host.name, container))
        container.mayLoseNetwork = true;
  }
  return [removed.id, ...(removed.warnings ?? [])].join(' ');
}

const isGone = ({ daemon }: Host, { id }: Network): boolean =>
  daemon?.networks.open.definitions.isGone(id) === true;

/** Each network has one mesh port. An empty `port` closes it. */
async function changePort(context: Context, name: string, port: string): Promise<Refusal | undefined> {
  const { world, host } = context;
  const network = networkOn(context, name);
  const twins = [...world.networks.values()].filter(
    ({ id }) => host.daemon!.networks.open.definitions.find(id)?.id === network.id,
  );
  const hostPort = meshPortOf(name);
  const request = {
    network: network.id,
    ports: [{ protocol: 'tcp', hostPort, port: Number(port || 1) } as const],
  };

  const refusal = await change(
    context,
    twins.map((each) => [each.port, port]),
    (daemon) => daemon.api(port === '' ? portsApi.unpublish : portsApi.publish, request, SERVICE),
  );

  const labels = host.daemon!.networks.open.definitions.find(network.id)?.labels ?? {};
  if (refusal?.code === 'OVL_MESH' && optionOf({ labels }, 'hostGateway'))
    throw new Broken('durable', `${host.name} refuses a mesh port of ${name}: ${refusal.message}`);

  const ports = portsOn(host.daemon!, network.id).join();
  const isOnlyCommand = world.knowledge.overlap === undefined;
  if (refusal === undefined && isOnlyCommand && ports !== port)
    throw new Broken('durable', `the mesh port of ${name} on ${host.name} is "${ports}", and not "${port}"`);
  return refusal;
}

function forget(world: World, container: Container): void {
  world.containers = world.containers.filter((each) => each !== container);
  container.host.machine.namespaces.delete(container.netns);
}

const networkOn = ({ world, host }: Actor, name: string): Network => world.networkOn(host, name)!;

/** A change replaces all stored rules of a network, so it also sets those that it keeps. */
function storedRules(
  { world, host: { daemon } }: Context,
  name: string,
  given: { rule?: string; list?: string } = {},
): Assignment[] {
  const { rule, list } = given;
  const { content, outbound, exist } = world.rulesOf(name);

  return [
    [content, rule ?? (() => rulesOn(daemon!, name))],
    [outbound, list ?? (() => outboundOn(daemon!, name))],
    [exist, rule === undefined ? () => rulesOn(daemon!, name) && 'yes' : rule && 'yes'],
  ];
}

async function change(
  { world, host }: Context,
  values: readonly Assignment[],
  command: (daemon: Daemon) => Promise<unknown>,
): Promise<Refusal | undefined> {
  const possible = values.map(([setting]) => setting.valuesOn(host.name));
  const facts = values.map(([setting, value]) => {
    const isCopy = typeof value === 'function';
    return setting.begin(host.name, clockOf(world, host), isCopy ? value() : value, isCopy);
  });
  // Release 0.4.0 has no roles.
  const isWorker = host.daemon?.networks.open.definitions.role?.isWorker === true;

  const result = await world.command(host, command);
  const refusal = result instanceof Refusal ? result : undefined;

  // A worker's command succeeds only if it changes nothing.
  if (isWorker || refusal?.code !== undefined)
    for (const [index, [setting]] of values.entries()) setting.cancel(facts[index]!);
  if (isWorker || refusal !== undefined) return refusal;

  for (const [index, fact] of facts.entries()) {
    // An earlier change may have arrived while the command waited, and the command has then copied that one.
    const [, value] = values[index]!;
    if (typeof value === 'function' && fact.overlap === undefined && possible[index]!.includes(value()))
      fact.value = value();
    world.knowledge.learn(host.name, fact);
  }
  return undefined;
}
