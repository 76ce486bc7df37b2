/** docs/reference/cli.md: the help of all commands. */
import type { Command, Option } from 'commander';
import { EXIT } from '../platform/cli/context.ts';
import { buildProgram } from '../program.ts';
import { code, table } from './markdown.ts';

export const EXIT_CODES: Readonly<Record<keyof typeof EXIT, string>> = {
  good: 'good',
  failed: 'failed or degraded',
  usage: 'invalid usage',
  unreachable: 'the daemon cannot be reached',
  notPermitted: 'not permitted',
  notFound: 'not found',
};

/** An option that at least this many commands have with the same text is described only once. */
const COMMON_FROM_COMMANDS = 20;

const descendants = (command: Command): Command[] =>
  command.commands.flatMap((child) => [child, ...descendants(child)]);

export async function cliPage(): Promise<string> {
  let help = '';
  const program = await buildProgram({
    out: (text) => void (help += text),
    err: () => undefined,
    environment: {},
    colour: false,
    exitCode: EXIT.good,
  });
  const helpOf = (command: Command): string => {
    help = '';
    command.outputHelp();
    return help.trim();
  };
  const textOf = (option: Option): string => program.createHelp().optionDescription(option);
  const options = descendants(program).flatMap((command) => command.options.filter(({ hidden }) => !hidden));
  const isCommon = (option: Option): boolean =>
    options.filter((other) => other.flags === option.flags && textOf(other) === textOf(option)).length >=
    COMMON_FROM_COMMANDS;
  const common = new Map(options.filter(isCommon).map((option) => [option.flags, textOf(option)]));
  const section = (command: Command, parents: string): string[] => {
    const shared = command.options.filter((option) => !option.hidden && isCommon(option));
    for (const option of shared) option.hideHelp();
    command.helpOption(false);
    const name = `${parents} ${command.name()}`;
    return [
      `## ${name}`,
      `\`\`\`\n${helpOf(command)}\n\`\`\``,
      ...(shared.length === 0
        ? []
        : [`[Common options](#common-options): ${shared.map(({ long = '' }) => code(long)).join(', ')}.`]),
      ...command.commands.flatMap((child) => section(child, name)),
    ];
  };
  return [
    '# Command line',
    '`overlayd run` is the daemon; the other commands talk to it through its socket, or work without it. Data goes to standard output, messages to standard error.',
    'On a terminal, help and messages are wrapped, but never inside a command. ' +
      'Tables are fitted to its width: less important columns are omitted, lists are wrapped, and long words are cut off with an ellipsis. ' +
      '`-o wide` shows everything. Output to a pipe is never cut, but lacks the columns that only `-o wide` has.',
    '`overlayd help networks create` and `overlayd networks create --help` are the same. `overlayd help --all` also describes the commands that few users need.',
    table(
      ['Command', 'What it does'],
      program.commands.map((command) => [
        `[${command.name()}](#overlayd-${command.name()})`,
        command.description(),
      ]),
    ),
    '## Common options',
    'Every command takes `--help`. Each section below says which of these options its command takes too.',
    table(
      ['Option', 'Meaning'],
      [...common].map(([flags, text]) => [code(flags), text]),
    ),
    '## Exit codes',
    table(
      ['Code', 'Meaning'],
      Object.entries(EXIT).map(([name, value]) => [String(value), EXIT_CODES[name as keyof typeof EXIT]]),
    ),
    ...program.commands.flatMap((command) => section(command, 'overlayd')),
  ].join('\n\n');
}
