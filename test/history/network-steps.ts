/** The steps of a history (steps.ts) that change networks, their rules and ports, or their containers. */
import { OPTION_KEYS, STORED_OPTIONS } from '../../proto/networks/options.ts';
import { ipamApi } from '../../agent/overlay/ipam/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { portsApi } from '../../agent/overlay/ports/api.ts';
import { attachmentsApi } from '../../agent/runtimes/attachments/api.ts';
import { change, changePort, createNetwork, encrypt, removeNetwork, storedRules } from './network-changes.ts';
import { Broken, PROJECT_ENTRY, SERVICE, meshPortOf, optionsIn, prefixOf } from './promises.ts';
import { clockOf } from './step-context.ts';
import type { Actor, Context, Step } from './step-context.ts';
import { Refusal } from './world.ts';
import type { Container, Network, World } from './world.ts';

export const NETWORK_STEPS = {
  /** `create HOST NETWORK [OPTION=VALUE ...]` */
  create(context, name, ...given) {
    const labels = Object.fromEntries(given.map((option) => `overlayd.${option}`.split('=')));
    const request = { name, subnets: [`${prefixOf(name)}.0/24`], labels };
    return createNetwork(context, request, (daemon) => daemon.api(networksApi.create, request));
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
  encrypt(context, name) {
    const network = networkOn(context, name);
    return encrypt(context, network, (daemon) =>
      daemon.api(networksApi.update, { encrypted: true }, network.id),
    );
  },

  /** `rm HOST NETWORK`, without --force. */
  rm: (context, name) =>
    removeNetwork(context, name, false, (daemon) => daemon.api(networksApi.remove, undefined, name)),

  /** `purge HOST NETWORK` runs `networks rm --force`. */
  purge: (context, name) =>
    removeNetwork(context, name, true, (daemon) =>
      daemon.api(networksApi.remove, undefined, name, { force: 'true' }),
    ),

  /** `confirm HOST NETWORK` accepts that the network lacks a protection of a removed one. */
  async confirm({ world, host }, name) {
    world.confirmed.add(name);

    const result = await world.command(host, (daemon) =>
      daemon.api(networksApi.update, { confirm: true }, name),
    );
    return result instanceof Refusal ? result : undefined;
  },

  /**
   * `rules HOST NETWORK [PORT]` lets all containers accept only this port, or removes the stored rules. Like
   * `overlayd apply`, this step and the next may store rules before the network has a mode.
   */
  rules(context, name, port) {
    const rule = port === undefined ? '' : `host:${port}`;
    return change(context, storedRules(context, name, { rule, list: '', entry: '' }), ({ ruleCommands }) =>
      rule === ''
        ? ruleCommands.remove(name, false)
        : ruleCommands.apply(name, { entries: [{ name: 'db', allow: [rule] }], beforeMode: true }),
    );
  },

  /** `project HOST NETWORK` stores the entry of another project, beside the rules that the host has. */
  project(context, name) {
    return change(context, storedRules(context, name, { entry: PROJECT_ENTRY }), ({ ruleCommands }) =>
      ruleCommands.apply(name, {
        project: 'zoo',
        entries: [{ name: PROJECT_ENTRY, allow: [] }],
        beforeMode: true,
      }),
    );
  },

  /** `confine HOST NETWORK PORT` runs `networks update --allow-out host:PORT`. */
  async confine(context, name, port) {
    const { world, host } = context;
    const network = networkOn(context, name);
    const policy = network.options['policy']!;
    const modeOf = (): string | undefined => {
      const found = host.daemon?.networks.open.definitions.find(network.id);
      return found && optionsIn(found)['policy'];
    };

    // The command sets `labels` if the mode is `off` after its wait, during which another mode can arrive.
    const possible = policy.valuesOn(host.name);
    const isWorker = host.daemon!.networks.open.definitions.role.isWorker;
    const fact = policy.begin(host.name, clockOf(world, host), 'labels');
    if (!possible.includes('off') && fact.overlap === undefined) policy.cancel(fact);

    const refusal = await change(context, storedRules(context, name, { list: `*,host:${port}` }), (daemon) =>
      daemon.api(networksApi.update, { allowOut: [`host:${port}`] }, network.id),
    );

    // The mode `labels` does not show who has set it, if another command may have done that.
    const rivals = policy.changes.filter(
      (each) => each !== fact && each.overlap === fact.overlap && each.overlap,
    );
    const isCertain = refusal === undefined && !possible.includes('labels') && rivals.length === 0;
    if (isWorker || refusal?.hasChangedNothing) policy.cancel(fact);
    else if (isCertain && modeOf() === 'labels') world.knowledge.learn(host.name, fact);
    return refusal;
  },

  /** `publish HOST NETWORK PORT` leads the network's mesh port to this port of its containers. */
  publish: (context, name, port) => publish(context, name, port),

  /** `unpublish HOST NETWORK` */
  unpublish: (context, name) => publish(context, name, ''),

  /** `run HOST NETWORK CONTAINER [LAST BYTE OF ITS FIXED ADDRESS]` */
  run: (context, network, name, fixed) =>
    run(context, network, { name, fixedIp: fixed && `${prefixOf(network)}.${fixed}`, service: undefined }),

  /** `scale HOST NETWORK SERVICE COUNT` sets the number of a service's containers on the host. */
  async scale(context, network, service, count) {
    const { world, host } = context;
    const running = world.containersOn(host, network).filter((each) => each.service === service);
    for (const container of running.slice(Number(count))) await stop(world, container);

    for (let index = running.length; index < Number(count); index++) {
      const name = `${network}-${service}-${host.name}${Math.round(world.scheduler.now)}-${index}`;
      const result = await run(context, network, { name, fixedIp: undefined, service });
      if (result instanceof Refusal) return result;
    }
    return undefined;
  },

  /** `resolve HOST NETWORK` lets the host's oldest container on the network resolve all services. */
  resolve: ({ world, virtualIps, host }, name) => virtualIps.resolve(world.containersOn(host, name)[0]!),

  /** `alias HOST NETWORK NAME` gives the host's newest container on the network another name. */
  async alias({ world, host }, name, alias) {
    const container = world.containersOn(host, name).at(-1)!;

    const result = await world.command(host, (daemon) =>
      daemon.api(
        attachmentsApi.describe,
        { aliases: [...aliasesOf(container), alias] },
        container.attachment!.id,
      ),
    );
    if (result instanceof Refusal) return result;
    return (container.alias = alias);
  },

  /** `down HOST NETWORK` ends the host's containers on the network. */
  async down({ world, host }, name) {
    for (const container of world.containersOn(host, name)) await stop(world, container);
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

    const { process } = host;
    const result = await world.command(host, (daemon) => daemon.api(networksApi.detach, {}, tap.network.id));
    // The attempt before a crash may have taken effect.
    if (result instanceof Refusal && !(process!.hasCrashed && result.code === 'OVL_NETWORK_NOT_ATTACHED'))
      return result;
    world.taps = world.taps.filter((each) => each !== tap);
    if (host.machine.interfaces.has(tap.name))
      throw new Broken('durable', `${host.name} still has ${tap.name}`);
    return undefined;
  },
} satisfies Record<string, Step>;

async function run(
  context: Context,
  networkName: string,
  wanted: Pick<Container, 'name' | 'fixedIp' | 'service'>,
): Promise<string | Refusal> {
  const { world, promises, virtualIps, host } = context;
  const { name, fixedIp } = wanted;
  const network = networkOn(context, networkName);
  const netns = `/run/netns/${name}`;
  const container: Container = { ...wanted, host, network, netns, exceptions: world.exceptions.current };
  if (network.removal) container.mayLoseNetwork = true;

  const checkStart = promises.expectStart(container);
  world.containers.push(container);
  host.machine.namespaces.add(netns);

  const ips = fixedIp === undefined ? [] : [fixedIp];
  const request = { runtime: 'test', network: networkName, container: name, name, interface: 'eth0', netns };
  const result = await world.attempt(host, (daemon) =>
    daemon.api(attachmentsApi.add, { ...request, ips, groups: 'db', aliases: aliasesOf(container) }),
  );
  checkStart(result instanceof Refusal ? result : undefined);
  if (result instanceof Refusal) {
    forget(world, container);
    return result;
  }

  network.mayLackPool = false;
  container.exceptions = [...container.exceptions, ...world.exceptions.current];
  container.attachment = { id: result.id, ip: result.addresses[0]!.cidr.split('/')[0]! };
  world.knowledge.learn(host.name, container);
  promises.checkAddresses();
  promises.checkEgress(container);
  virtualIps.noteStart(container);
  return container.attachment.ip;
}

async function stop(world: World, container: Container): Promise<void> {
  forget(world, container);
  const result = await world.command(container.host, (daemon) =>
    daemon.api(attachmentsApi.remove, undefined, container.attachment!.id),
  );
  if (result instanceof Refusal) throw new Error(`${container.name} cannot end: ${result.message}`);
}

const aliasesOf = ({ service }: Container): string[] => [SERVICE, ...(service ? [service] : [])];

/** An empty `port` closes the mesh port. */
function publish(context: Context, name: string, port: string): Promise<Refusal | undefined> {
  const network = networkOn(context, name);
  const request = {
    network: network.id,
    ports: [{ protocol: 'tcp', hostPort: meshPortOf(name), port: Number(port || 1) } as const],
  };

  return changePort(context, network, port, (daemon) =>
    daemon.api(port === '' ? portsApi.unpublish : portsApi.publish, request, SERVICE),
  );
}

function forget(world: World, container: Container): void {
  world.containers = world.containers.filter((each) => each !== container);
  container.host.machine.namespaces.delete(container.netns);
}

const networkOn = ({ world, host }: Actor, name: string): Network => world.networkOn(host, name)!;
