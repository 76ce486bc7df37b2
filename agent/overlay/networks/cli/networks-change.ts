/** `overlayd networks create` and `rm`, for all hosts; `attach` and `detach`, for this one. */
import { Option } from 'commander';
import type { Command } from 'commander';
import { networksApi, withWarnings } from '../commands/api.ts';
import { awaitArrival } from '../commands/arrival.ts';
import { networkCreateSchema } from '../../../platform/config/schema.ts';
import type { NetworkCreate } from '../../../platform/config/schema.ts';
import { numberIfDigits } from '../../../platform/config/spec.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { NetworkDetail } from '../schemas.ts';
import { describeUse } from '../definitions/uses.ts';
import { clientVerb, collect, withClient } from '../../../platform/cli/client-command.ts';
import { forEachName } from '../../../platform/cli/several.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson, printable } from '../../../platform/cli/output.ts';
import { parseOption } from '../given-options.ts';
import { NETWORK_OPTIONS, OPTION_KEYS, optionText, requestLabels } from '../options.ts';
import type { GivenOptions } from '../options.ts';
import { optsOf, pairOf, withOptionFlags } from './option-flags.ts';
import type { Opt, OptionFlags } from './option-flags.ts';

interface CreateFlags extends OptionFlags {
  readonly subnet?: readonly string[];
  readonly gateway?: readonly string[];
  readonly vni?: string;
  readonly mtu?: string;
  readonly encrypted?: true;
  readonly internal?: true;
  readonly label?: readonly string[];
}

/** The value of `--gateway` that is short for `--opt host-gateway=false`. */
const NO_GATEWAY = 'none';

const CLI_KEYS = OPTION_KEYS.filter((key) => !NETWORK_OPTIONS[key].isDriverOnly);
const CLI_CHOICES = CLI_KEYS.flatMap((key) =>
  NETWORK_OPTIONS[key].values.map(({ value, help }) => ({ text: optionText(key, value), help })),
);

export function createCommand(context: CliContext): Command {
  const create = clientVerb('create', 'create a network on all hosts', [
    'overlayd networks create blue',
    'overlayd networks create blue --subnet 10.50.0.0/16 --gateway 10.50.0.1',
    'overlayd networks create blue --subnet 10.50.0.0/16 --subnet fd50::/64',
    'overlayd networks create blue --policy audit --label team=web',
    'overlayd networks create fast --opt encrypted=false    for a trusted LAN',
    "overlayd networks create ci --allow-out 'dns:git.example.com:443'",
  ])
    .argument('<NAME>', 'name of the network, the same on every host')
    .addOption(
      new Option(
        '--subnet <CIDR>',
        'subnet; once for IPv4, once for IPv6 (default: a free /20 in 10.0.0.0/8)',
      ).argParser(collect),
    )
    .addOption(
      new Option(
        '--gateway <IP>',
        'gateway address, once per subnet, or "none" (default: the first address of the subnet)',
      ).argParser(collect),
    )
    .option('--vni <N>', 'VXLAN network identifier (default: a free one)')
    .option(
      '--mtu <N>',
      "MTU of the network's interfaces (default: the largest that fits this host's underlay)",
    )
    .option('--encrypted', 'encrypt traffic between hosts, even after "overlayd init --unencrypted"')
    .option('--internal', 'internal network without external connectivity')
    .addOption(new Option('--label <KEY=VALUE>', 'a label; repeatable').argParser(collect))
    .addOption(
      new Option(
        '--opt <KEY=VALUE>',
        'network option. encrypted=false: traffic between hosts is not encrypted; ' +
          CLI_CHOICES.map(({ text, help }) => `${text}: ${help}`).join('; '),
      ).argParser(collect),
    );

  return withOptionFlags(create).action(async (name: string, _: unknown, command: Command) => {
    const options: ClientOptions & CreateFlags = command.optsWithGlobals();
    const spec = createSpec(name, options);
    const network = await withClient(options.socket, async (client) => {
      const created = await client.ask(networksApi.create, { body: spec });
      const { warnings } = await awaitArrival(client, created.name);
      return withWarnings(created, warnings);
    });

    for (const warning of network.warnings ?? []) context.err(`warning: ${printable(warning)}\n`);
    if (options.output === 'json') printJson(context, network);
    else {
      const { vni, subnet, subnet6, mtu } = network;
      const subnets = [subnet, subnet6].filter((each) => each !== undefined).join(', ');
      context.out(
        printable(`network ${network.name}: VNI ${vni}, subnet ${subnets || 'none'}, MTU ${mtu}`) + '\n',
      );

      // Scripts parse the line above, so it keeps its form.
      const encryption = network.encrypted ? 'encrypted' : 'not encrypted';
      const internalNote = network.internal === true ? ', and is internal' : '';
      context.err(`The network is ${encryption}${internalNote}.\n`);
      context.err(outboundNote(network) + dockerAdvice(network));
    }
  });
}

/** A network may also have inherited its list. */
export function outboundNote({ allowOut, policy = 'off' }: NetworkDetail): string {
  if (allowOut === undefined) return '';

  const isUnenforced = policy === 'off' || policy === 'audit';
  const effect = isUnenforced ? `, which the mode ${policy} does not enforce` : '';
  const rules = allowOut.map((rule) => (rule === '*' ? "* (the network's containers)" : rule));
  return `All its containers have the outbound list${effect}: ${printable(rules.join(', '))}\n`;
}

/** Prints the Docker command unless overlayd creates the network in Docker itself. */
function dockerAdvice({ docker }: NetworkDetail): string {
  if (docker === undefined || docker.exists) return '';
  if (docker.pending === true)
    return 'The network will appear in Docker by itself when Docker runs on this host.\n';

  const problem = docker.problem === undefined ? '' : `warning: ${printable(docker.problem)}\n`;
  return `${problem}To use the network with Docker, run this on each host:\n  ${printable(docker.command)}\n`;
}

export function removeCommand(context: CliContext): Command {
  return clientVerb('rm', 'remove a network from all hosts; refused while it is in use', [
    'overlayd networks rm blue green',
    'overlayd networks rm blue --force    disconnects its containers on every host',
  ])
    .argument('<NETWORK...>', 'names or IDs of networks')
    .option(
      '--force',
      'remove the network even if it is in use; its containers lose their interfaces on every host',
    )
    .action(async (names: string[], _: unknown, command: Command) => {
      const options: ClientOptions & { readonly force?: true } = command.optsWithGlobals();
      const query = { force: String(options.force ?? false) };

      await forEachName(context, options, names, {
        async ask(client, name) {
          const removal = await client.ask(networksApi.remove, { parameters: { name }, query });
          for (const warning of removal.warnings ?? []) context.err(`warning: ${printable(warning)}\n`);
          return removal;
        },
        show: ({ name, cut }) => {
          context.out(`network ${printable(name)} removed\n`);
          for (const use of cut) context.err(`disconnected: ${printable(describeUse(use))}\n`);
        },
      });
    });
}

export function attachCommand(context: CliContext): Command {
  return clientVerb('attach', 'create a TAP for a network on this host, for macvlan', [
    'overlayd networks attach blue',
    'overlayd networks attach blue --tap blue0',
    'sh -c "$(overlayd docker-command blue)"    then create a Docker network on the TAP',
  ])
    .argument('<NETWORK>', 'name or ID of the network')
    .option('--tap <IFNAME>', 'name of the TAP (default: "ov" and the VNI)')
    .action(async (name: string, _: unknown, command: Command) => {
      const options: ClientOptions & { readonly tap?: string } = command.optsWithGlobals();
      const network = await withClient(options.socket, (client) =>
        client.ask(networksApi.attach, {
          parameters: { name },
          body: options.tap === undefined ? {} : { tap: options.tap },
        }),
      );

      if (options.output === 'json') printJson(context, network);
      else {
        const { tap = '-', mtu = '-' } = network;
        context.out(printable(`network ${network.name} is on ${tap}, MTU ${mtu}`) + '\n');
      }
    });
}

export function detachCommand(context: CliContext): Command {
  return clientVerb('detach', "remove a network's TAP from this host; refused while containers use it", [
    'overlayd networks detach blue',
    'overlayd networks detach blue --force    its containers lose their interfaces',
  ])
    .argument('<NETWORK>', 'name or ID of the network')
    .option('--force', 'detach even if containers use the TAP')
    .action(async (name: string, _: unknown, command: Command) => {
      const options: ClientOptions & { readonly force?: true } = command.optsWithGlobals();
      const { force = false } = options;
      const network = await withClient(options.socket, (client) =>
        client.ask(networksApi.detach, { parameters: { name }, body: { force } }),
      );

      if (options.output === 'json') printJson(context, network);
      else context.out(`network ${printable(network.name)} is detached from this host\n`);
    });
}

/** Builds the request. The daemon validates it too, but only the CLI can name the flag in an error. */
export function createSpec(name: string, flags: CreateFlags): NetworkCreate {
  const { subnet: subnets, gateway, vni, mtu, internal, label = [] } = flags;
  const hasNoGateway = gateway?.includes(NO_GATEWAY) === true;
  if (hasNoGateway && gateway.length > 1) {
    throw new OverlaydError('OVL_USAGE', '--gateway none cannot be combined with a gateway address', {
      hint: 'For a gateway that only your own router provides, specify its address and --opt host-gateway=false.',
      exitCode: 2,
    });
  }

  const allOpts = optsOf(flags);
  const opts = allOpts.filter(([option]) => option !== 'encrypted');
  if (hasNoGateway) opts.push([NETWORK_OPTIONS.hostGateway.name, 'false']);
  // The last value of an option wins, also if it is the default.
  const options: GivenOptions = Object.assign({}, ...opts.map(readOption));
  const labels = { ...Object.fromEntries(label.map(pairOf)), ...requestLabels(options) };

  const given = {
    name,
    subnets,
    gateways: hasNoGateway ? undefined : gateway,
    vni: vni === undefined ? undefined : numberIfDigits(vni),
    mtu: mtu === undefined ? undefined : numberIfDigits(mtu),
    encrypted: encryptionOf(flags, allOpts),
    internal,
    allowOut: flags.allowOut,
    labels: label.length + opts.length === 0 ? undefined : labels,
  };
  const result = networkCreateSchema.safeParse(
    Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined)),
  );
  if (result.success) return result.data;

  const messages = result.error.issues.map(({ path: [key], message }) => `${flagOf(key)}: ${message}`);
  throw new OverlaydError('OVL_USAGE', messages.join('\n'), { exitCode: 2 });
}

/** Returns undefined if the flags leave encryption to the cluster's default. */
function encryptionOf({ encrypted }: CreateFlags, opts: readonly Opt[]): boolean | undefined {
  const values = opts.flatMap(([key, value]) => (key === 'encrypted' ? [value || 'true'] : []));
  if (encrypted === true) values.push('true');

  const [value, ...others] = new Set(values);
  if (value === undefined) return undefined;
  if (others.length === 0 && ['true', 'false'].includes(value)) return value === 'true';
  throw new OverlaydError('OVL_USAGE', '--opt encrypted: expected either true or false', { exitCode: 2 });
}

function flagOf(key: PropertyKey | undefined): string {
  if (key === 'name') return 'NAME';
  return `--${String(key).replace(/s$/, '').replace('label', 'label KEY=VALUE')}`;
}

function readOption([name, text]: Opt): GivenOptions {
  const key = CLI_KEYS.find((each) => NETWORK_OPTIONS[each].name === name);
  if (key === undefined) {
    const choices = CLI_CHOICES.map((choice) => choice.text).join(', ');
    throw new OverlaydError('OVL_USAGE', `unknown --opt ${name}: valid options are encrypted, ${choices}`, {
      exitCode: 2,
    });
  }

  return { [key]: parseOption(key, text) };
}
