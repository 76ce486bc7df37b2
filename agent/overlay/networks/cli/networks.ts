/** `overlayd networks [ls|create|inspect|update|attach|detach|rm]`. */
import type { Command } from 'commander';
import { didYouMean } from '../../../platform/config/nearest.ts';
import type { NetworkDetail, NetworkSummary } from '../schemas.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import { forEachName } from '../../../platform/cli/several.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import { attachCommand, createCommand, detachCommand, removeCommand } from './networks-change.ts';
import { updateCommand } from './networks-update.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { describeUse } from '../definitions/uses.ts';
import { printFields, printRows, printable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { NETWORK_OPTIONS, OPTION_KEYS, isStored, storedOptionOf } from '../options.ts';
import type { OptionKey } from '../options.ts';
import { networksApi } from '../commands/api.ts';

export const NETWORK_COLUMNS: readonly Column<NetworkSummary>[] = [
  { title: 'NETWORK', value: ({ name }) => printable(name) },
  { title: 'VNI', spare: true, value: ({ vni }) => vni },
  { title: 'TAP', value: ({ tap }) => tap },
  { title: 'MTU', spare: true, value: ({ mtu }) => mtu },
  { title: 'SUBNET', value: ({ subnet }) => subnet && printable(subnet) },
  { title: 'SUBNET6', wide: true, value: ({ subnet6 }) => subnet6 && printable(subnet6) },
  { title: 'ENCRYPTED', value: ({ encrypted }) => encrypted },
  { title: 'PEERS', value: ({ peers }) => peers },
  { title: 'MACS', spare: true, value: ({ macs }) => macs },
  { title: 'STATUS', value: ({ status }) => status },
  { title: 'ID', wide: true, value: ({ id }) => id },
  { title: 'POLICY', value: ({ policy }) => policy },
  {
    title: 'OPTIONS',
    wide: true,
    value: ({ options }) => (options?.length ? printable(options.join(' ')) : undefined),
  },
];
/** Scripts may rely on the order of the lines of `inspect`, so a new option comes last. */
const INSPECT_ORDER = new Set<OptionKey>(['routed', 'mesh', 'discovery', 'policy', ...OPTION_KEYS]);
const VERBS = ['ls', 'create', 'inspect', 'update', 'attach', 'detach', 'ranges', 'reclaim', 'rm'];

/** `further` lists the subcommands that other features add. */
export function networksCommand(context: CliContext, further: readonly Command[]): Command {
  const list = async (options: ClientOptions): Promise<void> => {
    const networks = await withClient(options.socket, (client) => client.ask(networksApi.list));
    printRows(context, options, networks, NETWORK_COLUMNS);
  };

  const networks = clientVerb('networks', "manage the cluster's networks, from any host", [
    'overlayd networks',
    'overlayd networks create blue',
    'overlayd networks inspect blue',
    'overlayd networks rm blue',
  ]);
  networks.allowExcessArguments().action(async (options: ClientOptions) => {
    const [unknown] = networks.args;
    if (unknown === undefined) return list(options);
    return networks.error(`error: unknown command '${unknown}'${didYouMean(unknown, VERBS)}`);
  });

  networks.addCommand(
    clientVerb('ls', 'list networks', ['overlayd networks ls -o json']).action(
      (_: unknown, command: Command) => list(command.optsWithGlobals()),
    ),
  );
  networks.addCommand(createCommand(context));
  networks.addCommand(inspectCommand(context));
  networks.addCommand(updateCommand(context));
  networks.addCommand(attachCommand(context));
  networks.addCommand(detachCommand(context));
  networks.addCommand(removeCommand(context));
  for (const command of further) networks.addCommand(command);

  return networks;
}

function inspectCommand(context: CliContext): Command {
  return clientVerb('inspect', 'show the details of a network', [
    'overlayd networks inspect overlay',
    'overlayd networks inspect overlay -o json',
  ])
    .argument('<NETWORK...>', 'names or IDs of networks')
    .action(async (names: string[], _: unknown, command: Command) => {
      let gap = '';
      await forEachName(context, command.optsWithGlobals(), names, {
        ask: (client, name) => client.ask(networksApi.show, { parameters: { name } }),
        show: (network) => {
          printFields(context, gap + renderNetwork(network));
          gap = '\n';
        },
      });
    });
}

type Field = [title: string, value: string | number | undefined];

function renderNetwork(network: NetworkDetail): string {
  const fields = [...addressFields(network), ...optionFields(network), ...useFields(network)];

  const lines = fields.map(
    ([title, value = '']) => `${title.padEnd(12)} ${printable(String(value)) || '-'}\n`,
  );
  return lines.join('');
}

function addressFields(network: NetworkDetail): Field[] {
  const { name, id, vni, tap, mtu, ipRange, exits = [] } = network;
  const bothFamilies = (...texts: (string | undefined)[]): string => texts.filter(Boolean).join(' ');

  const fields: Field[] = [['name', name]];
  if (id !== undefined) fields.push(['id', id]);
  fields.push(
    ['vni', vni],
    ['tap', tap],
    ['mtu', mtu],
    ['subnet', bothFamilies(network.subnet, network.subnet6)],
    ['gateway', bothFamilies(network.gateway, network.gateway6)],
    ['ip range', ipRange],
    ['egress', exits.join(', ')],
    ...fieldsOf(network, 'egressVia'),
  );
  return fields;
}

function optionFields(network: NetworkDetail): Field[] {
  const { encrypted, internal, allowOut, labels = {} } = network;
  const fields: Field[] = [['encrypted', valueText(encrypted)]];
  if (internal === true) fields.push(['internal', 'yes']);

  for (const key of INSPECT_ORDER) if (key !== 'egressVia') fields.push(...fieldsOf(network, key));

  if (allowOut !== undefined) fields.push(['allow out', allowOut.join(', ')]);
  for (const [key, text] of Object.entries(labels)) fields.push(['label', `${key}=${text}`]);
  return fields;
}

/** An option that is not stored has no line. */
function fieldsOf(network: NetworkDetail, key: OptionKey): Field[] {
  const value = storedOptionOf(network, key);
  if (!isStored(key, value)) return [];

  const { name, show } = NETWORK_OPTIONS[key];
  const lines = show?.(network) ?? [valueText(value)];
  return lines.map((line) => [name.replaceAll('-', ' '), line]);
}

function valueText(value: string | boolean | undefined): string | undefined {
  if (typeof value !== 'boolean') return value;
  return value ? 'yes' : 'no';
}

function useFields(network: NetworkDetail): Field[] {
  const { createdBy, configuredOn = [], docker, uses = [], conflicts = [], warnings = [] } = network;
  const fields: Field[] = [];

  if (createdBy !== undefined) fields.push(['created by', createdBy]);
  for (const host of configuredOn) fields.push(['configured', host]);
  if (docker?.exists === false) {
    const step = docker.pending ? 'it will appear when Docker runs' : `run: ${docker.command}`;
    fields.push(['docker', `not on this host; ${step}`]);
  }

  fields.push(['macs', network.macs], ['members', network.members.join(', ')]);
  for (const use of uses) fields.push(['used by', describeUse(use)]);
  for (const { ip, macs } of network.staticPeers) fields.push(['static peer', [ip, ...macs].join(' ')]);

  for (const { message, hint } of conflicts) fields.push(['conflict', message], ['fix', hint]);
  for (const warning of warnings) fields.push(['warning', warning]);
  return fields;
}
