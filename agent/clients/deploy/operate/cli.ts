/** `overlayd compose ps`, `logs`, `exec` and `down`: Compose's everyday commands, for all hosts. */
import { InvalidArgumentError } from 'commander';
import type { Command } from 'commander';
import { clientVerb, collect, socketOption, verb } from '../../../platform/cli/client-command.ts';
import type { CliContext } from '../../../platform/cli/context.ts';
import { parseInterval } from '../../../platform/config/interval.ts';
import type { ComposeRequest } from '../../compose/generate.ts';
import type { OpenProject } from '../open-project.ts';
import type { Since } from './container-log.ts';

/** The options before the subcommand that choose the project. */
const PROJECT_OPTIONS = ['file', 'projectName'];

/** As in Compose, -f means --file before the subcommand, and --follow after `logs`. */
export function withProjectCommands(compose: Command, context: CliContext): Command {
  compose.enablePositionalOptions();
  for (const make of [psCommand, logsCommand, execCommand, downCommand]) compose.addCommand(make(context));
  return compose;
}

function psCommand(context: CliContext): Command {
  return clientVerb('ps', "list the project's containers on all hosts", [
    'overlayd compose ps',
    'overlayd compose ps --all web',
  ])
    .argument('[SERVICE...]', 'only these services')
    .option('-a, --all', 'also list stopped containers, and those of "docker compose run"')
    .action((names: string[], _options, command: Command) =>
      inProject(context, command, async (project) =>
        (await import('./ps.ts')).ps(context, project, names, command.opts()),
      ),
    );
}

function logsCommand(context: CliContext): Command {
  return verb('logs', "show the logs of the project's containers on all hosts", [
    'overlayd compose logs -f web',
    'overlayd compose logs --since 10m --timestamps',
  ])
    .argument('[SERVICE...]', 'only these services')
    .option('-f, --follow', 'keep showing new lines, also of new containers')
    .option('-n, --tail <LINES>', 'only the last lines of each container (default: all)', parseTail)
    .option('--since <TIME>', 'only lines after a time, such as 10m or 2030-01-31T12:00Z', parseSince)
    .option('-t, --timestamps', 'show the time of each line')
    .addOption(socketOption())
    .action((names: string[], _options, command: Command) =>
      inProject(context, command, async (project) =>
        (await import('./logs.ts')).logs(context, project, names, command.opts()),
      ),
    );
}

function execCommand(context: CliContext): Command {
  return verb('exec', 'run a command in a container of a service, on whichever host it runs', [
    'overlayd compose exec db psql -U postgres',
    'overlayd compose exec --host b web sh',
  ])
    .argument('<SERVICE>', 'the service; options go before it')
    .argument('<COMMAND...>', 'the program and its arguments')
    .option('--host <HOST>', 'choose a container on this host')
    .option('--index <NUMBER>', 'choose the container whose name ends in this number', parseCount)
    .option('-T, --no-tty', 'do not allocate a terminal')
    .option('-u, --user <USER>', 'run the command as this user')
    .option('-w, --workdir <DIRECTORY>', 'run the command in this directory')
    .option('-e, --env <KEY=VALUE>', 'set a variable; may be repeated', collect)
    .addOption(socketOption())
    .passThroughOptions()
    .action((service: string, words: string[], _options, command: Command) => {
      const argv = words[0] === '--' ? words.slice(1) : words;
      if (argv.length === 0) command.error("missing required argument 'COMMAND'");
      if (argv === words && words[0]!.startsWith('-'))
        command.error(`the option '${words[0]}' must come before the service`);
      return inProject(context, command, async (project) =>
        (await import('./exec.ts')).exec(context, project, { ...command.opts(), service, argv }),
      );
    });
}

function downCommand(context: CliContext): Command {
  return verb('down', "stop and remove the project's containers on all hosts", [
    'overlayd compose down',
    'overlayd compose down --volumes',
  ])
    .argument('[SERVICE...]', 'only these services')
    .option('-v, --volumes', 'also delete their volumes, with all data in them')
    .option('--remove-orphans', 'also remove the containers of services that the files no longer have')
    .option('-t, --timeout <SECONDS>', 'time to stop, instead of stop_grace_period', parseCount)
    .addOption(socketOption())
    .action((names: string[], _options, command: Command) =>
      inProject(context, command, async (project) =>
        (await import('./down.ts')).down(context, project, names, command.opts()),
      ),
    );
}

/** Hands the options before the subcommand on to it, and opens the project. */
async function inProject(
  context: CliContext,
  command: Command,
  work: (project: OpenProject) => Promise<void>,
): Promise<void> {
  const compose = command.parent!;
  const isTyped = (owner: Command, key: string): boolean =>
    ['cli', 'implied'].includes(owner.getOptionValueSource(key) ?? '');
  for (const option of compose.options) {
    const key = option.attributeName();
    if (!isTyped(compose, key) || isTyped(command, key)) continue;
    if (!PROJECT_OPTIONS.includes(key) && !command.options.some(({ long }) => long === option.long))
      command.error(`the option '${option.long}' does not apply to "${command.name()}"`);
    command.setOptionValue(key, compose.getOptionValue(key));
  }

  // The help lists these commands, and should not wait for their modules.
  const { withProject } = await import('../open-project.ts');
  await withProject(context, command.opts<ComposeRequest>(), work);
}

function parseCount(text: string): number {
  if (!/^\d{1,9}$/.test(text)) throw new InvalidArgumentError('Expected a whole number.');
  return Number(text);
}

function parseTail(text: string): number | 'all' {
  return text === 'all' ? text : parseCount(text);
}

function parseSince(text: string): Since {
  const agoMs = parseInterval(text);
  if (agoMs !== undefined) return { agoMs };
  // As for Docker, a date or a time without an offset is local.
  const isDate = /^\d{4}-\d\d-\d\d(?:$|T)/.test(text);
  const atMs = isDate ? Date.parse(text.includes('T') ? text : `${text}T00:00`) : NaN;
  if (!Number.isNaN(atMs)) return { atMs };
  if (/^\d{9,11}(?:\.\d+)?$/.test(text)) return { atMs: Number(text) * 1000 };
  throw new InvalidArgumentError('Expected a duration such as 10m, or a time such as 2030-01-31T12:00Z.');
}
