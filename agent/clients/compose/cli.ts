/** `overlayd compose`: writes the override file with which Compose starts only this host's services. */
import type { Command } from 'commander';
import { clientVerb, collect, withClient } from '../../platform/cli/client-command.ts';
import type { ClientOptions } from '../../platform/cli/client-command.ts';
import type { CliContext } from '../../platform/cli/context.ts';
import { printJson, printNotes, printRows, printable } from '../../platform/cli/output.ts';
import type { Column } from '../../platform/cli/output.ts';
import type { ComposeRequest, ComposeResult, ServiceRow } from './generate.ts';

const COLUMNS: readonly Column<ServiceRow>[] = [
  { title: 'SERVICE', value: ({ name }) => printable(name) },
  { title: 'HOSTS', value: ({ hosts }) => printable(hosts.join(', ')) },
  { title: 'HERE', value: ({ local }) => local },
  { title: 'PER HOST', wide: true, align: 'right', value: ({ containersPerHost }) => containersPerHost },
  { title: 'PROFILES', wide: true, value: ({ profiles }) => printable(profiles.join(', ')) },
];

export function composeCommand(context: CliContext): Command {
  const command = clientVerb('compose', "make Compose start only this host's services of a project", [
    'overlayd compose',
    'overlayd compose --network blue',
    'overlayd compose -f compose.yaml -f hosts.yaml',
  ]);
  return withProjectOptions(command).action(async (options: ClientOptions & ComposeRequest) => {
    // The help lists this command, and should not wait for its modules.
    const { generateOverride } = await import('./generate.ts');
    const { ComposeProgram } = await import('./program.ts');
    const compose = await ComposeProgram.find(context.environment);
    const result = await withClient(options.socket, (client) =>
      generateOverride(compose, client, options, context.environment['DOCKER_HOST']),
    );
    if (options.output === 'json') printJson(context, result);
    else printResult(context, options, result);
    printNotes(context, result.warnings);
  });
}

/** The flags that choose a project. */
export function withProjectOptions(command: Command): Command {
  return command
    .option(
      '-f, --file <FILE>',
      'Compose file; may be repeated (default: the files that Compose finds)',
      collect,
    )
    .option('-p, --project-name <NAME>', 'name of the project (default: the name that Compose chooses)')
    .option(
      '--network <NAME>',
      "overlayd network for the project's default network (default: the project's name)",
    );
}

function printResult(context: CliContext, options: ClientOptions, result: ComposeResult): void {
  const { host, file, changed, services, command } = result;
  printRows(context, options, services, COLUMNS);
  const state = changed ? `Wrote ${file} for host ${host}.` : `${file} is up to date for host ${host}.`;
  const next = services.some(({ local }) => local)
    ? `Start its services with "${command}".`
    : 'No service runs on this host.';
  context.out(`${printable(`${state} ${next}`)}\n`);
}
