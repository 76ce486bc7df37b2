/** docs/reference/cli.md: the syntax and options of all commands, selected from their help. */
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

const fenced = (text: string): string => `\`\`\`\n${text}\n\`\`\``;
const nameOf = (command: Command): string =>
  command.parent === null ? command.name() : `${nameOf(command.parent)} ${command.name()}`;
const hasOptions = (command: Command): boolean => command.options.some(({ hidden }) => !hidden);
const descendants = (command: Command): Command[] =>
  command.commands.flatMap((child) => [child, ...descendants(child)]);

/** The first paragraph of `help` contains the examples. */
function section(command: Command, help: string): string[] {
  const name = nameOf(command);
  if (name === 'overlayd run')
    return [
      `## ${name}`,
      'This command runs the daemon in the foreground. [Configuration](configuration.md) lists its options, and `overlayd run --help` explains how it handles signals.',
    ];
  const [examples = '', ...paragraphs] = help.split('\n\n');
  const example = examples
    .split('\n')
    .slice(1)
    .find((line) => line.trim() !== name);
  if (example !== undefined && (hasOptions(command) || command.commands.length === 0))
    paragraphs.push(`Example:\n${example}`);
  return [`## ${name}`, fenced(paragraphs.join('\n\n'))];
}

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
  for (const option of options.filter(isCommon)) option.hideHelp();
  for (const command of descendants(program)) command.helpOption(false);
  // A subcommand without options is described by its line in the parent's section.
  const described = descendants(program).filter(
    (command) => command.parent === program || hasOptions(command),
  );
  return [
    '# Command line',
    'This page lists all commands and their options. `overlayd COMMAND --help` and `man overlayd` have more examples.',
    program.commands.map((command) => `[${command.name()}](#overlayd-${command.name()})`).join(', '),
    '## Common options',
    'Most commands take these options, and the help of a command shows whether it does. Tables omit some columns, and are cut to the width of a terminal; `-o wide` shows everything. Data goes to standard output, and messages go to standard error.',
    table(
      ['Option', 'Meaning'],
      [...common].map(([flags, text]) => [code(flags), text]),
    ),
    '## Exit codes',
    table(
      ['Code', 'Meaning'],
      Object.entries(EXIT).map(([name, value]) => [String(value), EXIT_CODES[name as keyof typeof EXIT]]),
    ),
    ...described.flatMap((command) => section(command, helpOf(command))),
  ].join('\n\n');
}
