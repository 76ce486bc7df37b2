/** `overlayd peers promote` and `demote`, and the options for a worker's networks. */
import { Option } from 'commander';
import type { Command } from 'commander';
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import { clientVerb, withClient } from '../../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { printJson, printable } from '../../../platform/cli/output.ts';
import type { Column } from '../../../platform/cli/output.ts';
import { clusterApi } from '../api.ts';
import type { RoleChange, RoleRequest } from '../schemas.ts';
import { roleText, shortRoleText } from '../summary.ts';
import type { OptionalRole } from '../summary.ts';

export interface NetworksOptions {
  readonly networks?: string[] | false;
  readonly addNetworks?: string[];
  readonly allNetworks?: true;
}

function addNames(text: string, before: string[] | false = []): string[] {
  return [...(before || []), ...text.split(',').map((name) => name.trim())];
}

export function withNetworksOptions(command: Command): Command {
  return command
    .option(
      '--networks <NAMES>',
      'the only networks that the worker may use, with commas between them',
      addNames,
    )
    .option('--no-networks', 'the worker may use no network, and only relays');
}

export function allowedNetworksOf({ networks, allNetworks }: NetworksOptions): string[] | undefined {
  if (allNetworks) return ['*'];
  return networks === false ? [] : networks;
}

/** Empty unless a row is that of a worker. */
export function roleColumns<Row extends OptionalRole>(rows: readonly Row[]): Column<Row>[] {
  const value = (row: Row): string => printable(shortRoleText({ role: 'admin', ...row }));
  return rows.some(({ role }) => role === 'worker') ? [{ title: 'ROLE', value }] : [];
}

export function promoteCommand(context: CliContext): Command {
  return clientVerb('promote', 'make a worker an administrator', ['overlayd peers promote host-c'])
    .argument('<HOST>', 'name of a worker that was never demoted')
    .action((name: string, _: unknown, command: Command) =>
      change(context, command.optsWithGlobals(), { name, role: 'admin' }),
    );
}

export function demoteCommand(context: CliContext): Command {
  const what = "make an administrator a worker for good, or change a worker's networks";
  const demote = clientVerb('demote', what, [
    'overlayd peers demote host-c --networks web',
    'overlayd peers demote host-c --no-networks',
  ]).argument('<HOST>', 'name of the host; it may be running or down');
  const all =
    'the worker may use all networks (default: a worker keeps its list, and an administrator gets all)';
  const add = new Option('--add-networks <NAMES>', 'more networks for a worker, which keeps its others');
  return withNetworksOptions(demote)
    .addOption(add.argParser(addNames).conflicts(['networks', 'allNetworks']))
    .addOption(new Option('--all-networks', all).conflicts('networks'))
    .option('--force', 'demote the host even if that disconnects containers or unpublishes ports')
    .action((name: string, _: unknown, command: Command) => {
      const options: ClientOptions & NetworksOptions & { readonly force?: true } = command.optsWithGlobals();
      const { addNetworks, force } = options;
      const allowedNetworks = addNetworks ?? allowedNetworksOf(options);
      return change(context, options, {
        name,
        role: 'worker',
        allowedNetworks,
        add: addNetworks && true,
        force,
      });
    });
}

async function change(context: CliContext, options: ClientOptions, body: RoleRequest): Promise<void> {
  const result = await withClient(options.socket, (client) => client.ask(clusterApi.setRole, { body }));
  if (options.output === 'json') printJson(context, result);
  else for (const line of linesOf(result)) context.out(`${printable(line)}\n`);
  const absent = `these members have not confirmed the role, and apply it when they learn of it: ${listedHosts(result.unconfirmed)}`;
  for (const warning of [...result.warnings, ...(result.unconfirmed.length > 0 ? [absent] : [])])
    context.err(`warning: ${printable(warning)}\n`);
}

function linesOf(result: RoleChange): string[] {
  const lists: [string, readonly string[]][] = [
    ['it invited these hosts, which keep their roles', result.invited],
    ['cancelled invitations', result.cancelledInvitations],
  ];
  return [
    `${result.name} is ${result.changed ? 'now' : 'already'} ${roleText(result)}`,
    ...lists.flatMap(([what, list]) => (list.length === 0 ? [] : `${what}: ${list.join(', ')}`)),
  ];
}
