/**
 * man.js FILE: writes the manual page, the help of all commands. packaging/ready.js calls it after each
 * build.
 */
import { writeFileSync } from 'node:fs';
import type { Command } from 'commander';
import { VERSION } from '../platform/base/version.ts';
import { EXIT } from '../platform/cli/context.ts';
import { buildProgram } from '../program.ts';

/** A marker for the position of the options in a command's help text. */
const OPTIONS = '\0';
const EXIT_CODES: Readonly<Record<keyof typeof EXIT, string>> = {
  good: 'good',
  failed: 'failed or degraded',
  usage: 'invalid usage',
  unreachable: 'the daemon cannot be reached',
  notPermitted: 'not permitted',
  notFound: 'not found',
};
const FILES = {
  '/etc/overlayd/overlayd.yaml': 'configuration of the service',
  '/run/overlayd/overlayd.sock': 'admin socket',
  '/var/lib/overlayd': 'state',
} as const;

const [file = ''] = process.argv.slice(2);
let help = '';
const context = {
  out: (text: string) => void (help += text),
  err: () => undefined,
  environment: {},
  colour: false,
  exitCode: EXIT.good,
};

/** Escapes characters that roff would interpret. */
function plain(text: string): string {
  return text
    .replaceAll('\\', String.raw`\e`)
    .replaceAll('-', String.raw`\-`)
    .replaceAll(/^(?=[.'])/gm, String.raw`\&`);
}

const asIs = (text = ''): string[] => (text.trim() === '' ? [] : ['.PP', '.nf', plain(text.trim()), '.fi']);

function section(command: Command, path: string): string[] {
  const helper = command.createHelp();
  help = '';
  command.configureHelp({ formatHelp: () => OPTIONS }).outputHelp();
  const [examples, notes] = help.split(OPTIONS);
  return [
    `.SS ${plain(path)}`,
    plain(command.description()),
    ...asIs(helper.commandUsage(command)),
    ...list(helper.visibleArguments(command).map((one) => [one.name(), helper.argumentDescription(one)])),
    ...list(helper.visibleOptions(command).map((one) => [one.flags, helper.optionDescription(one)])),
    ...asIs(notes),
    ...asIs(examples),
    ...command.commands.flatMap((child) => section(child, `${path} ${child.name()}`)),
  ];
}

function list(rows: readonly (readonly [string, string])[]): string[] {
  return rows.flatMap(([term, meaning]) => ['.TP', `.B ${plain(term)}`, plain(meaning)]);
}

const program = await buildProgram(context);
const lines = [
  `.TH OVERLAYD 1 "" "overlayd ${VERSION}" "User Commands"`,
  '.nh',
  '.ad l',
  '.SH NAME',
  String.raw`overlayd \- one Ethernet for the containers of many hosts`,
  '.SH SYNOPSIS',
  '.B overlayd',
  '.I command',
  '[options]',
  '.SH DESCRIPTION',
  plain('"overlayd run" is the daemon; the other commands talk to it, or work without it.'),
  ...list(program.commands.map((command) => [command.name(), command.description()])),
  '.SH COMMANDS',
  ...program.commands.flatMap((command) => section(command, `overlayd ${command.name()}`)),
  '.SH EXIT STATUS',
  ...list(Object.entries(EXIT).map(([name, value]) => [`${value}`, EXIT_CODES[name as keyof typeof EXIT]])),
  '.SH FILES',
  ...list(Object.entries(FILES)),
];
writeFileSync(file, `${lines.join('\n')}\n`);
