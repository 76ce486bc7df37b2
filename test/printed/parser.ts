/** Gives command lines and settings to the real parsers of overlayd, without running a command. */
import { CommanderError } from 'commander';
import type { Command } from 'commander';
import { createSpec } from '../../agent/overlay/networks/cli/networks-change.ts';
import { updateOf } from '../../agent/overlay/networks/cli/networks-update.ts';
import { OPTION_NAMES, readOptions } from '../../agent/overlay/networks/given-options.ts';
import { OverlaydError } from '../../agent/platform/base/errors.ts';
import { readFlags } from '../../agent/platform/config/environment.ts';
import { OPTIONS } from '../../agent/platform/config/options.ts';
import { buildProgram } from '../../agent/program.ts';
import { STAND_IN } from './source-texts.ts';

/** A value that the reader or the code fills in, such as NAME, `$host` or `…`. */
export const isPlaceholder = (text: string): boolean =>
  text.includes(STAND_IN) || /(^|[=,:/[])([A-Z][A-Z_-]*\d?)($|[=,:/[\].])|[$…]/.test(text);

/** The message of the OverlaydError that `check` throws. */
export function refusal(check: () => unknown): string | undefined {
  try {
    check();
    return undefined;
  } catch (error) {
    if (error instanceof OverlaydError) return error.message;
    throw error;
  }
}

export function settingProblem(key: string, value: string | undefined): string | undefined {
  const option = OPTIONS.find((each) => each.key === key);
  if (option === undefined) return `the configuration has no key "${key}"`;
  if (value === undefined || isPlaceholder(value) || value.startsWith('[')) return undefined;
  return refusal(() => readFlags({ [key]: option.kind === 'list' ? [value] : value }));
}

/** Checks `--opt TEXT` as the driver of Docker and Podman does. */
export function driverOptionProblem(text: string): string | undefined {
  const [name = '', value = ''] = text.split('=');
  if (isPlaceholder(name) || (isPlaceholder(value) && OPTION_NAMES.includes(name))) return undefined;
  return refusal(() => readOptions({ [name]: value }));
}

/** The checks that an action makes before it asks the daemon. They get the options without placeholders. */
const VALUE_CHECKS: Readonly<Record<string, (options: Record<string, unknown>) => unknown>> = {
  'networks create': (options) => createSpec('blue', options),
  'networks update': (options) => updateOf({ ...options, confirm: true }),
  run: (options) =>
    readFlags(
      Object.fromEntries(
        OPTIONS.map(({ key, flag }) => [
          key,
          options[flag.replaceAll(/-(.)/g, (_, letter: string) => letter.toUpperCase())] as string,
        ]),
      ),
    ),
};

function withoutPlaceholders(options: Record<string, unknown>): Record<string, unknown> {
  const isReal = (value: unknown): boolean => typeof value !== 'string' || !isPlaceholder(value);
  return Object.fromEntries(
    Object.entries(options)
      .filter(([, value]) => isReal(value))
      .map(([name, value]) => [name, Array.isArray(value) ? value.filter(isReal) : value])
      .filter(([, value]) => !Array.isArray(value) || value.length > 0),
  );
}

let errorText = '';
const program = await buildProgram({
  out: () => undefined,
  err: (text) => void (errorText += text),
  environment: {},
  colour: false,
  exitCode: 0,
});

/** The flags of each command, with those of its parents, by its words: `networks create`. */
export const FLAGS = new Map<string, ReadonlySet<string>>();

function disarm(command: Command, path: string, inherited: readonly string[]): void {
  const flags = [...inherited, ...command.options.flatMap(({ long }) => long ?? [])];
  FLAGS.set(path, new Set(flags));
  for (const each of [...command.options, ...command.registeredArguments]) {
    const parse = each.parseArg?.bind(each);
    if (parse === undefined) continue;
    each.argParser((text: string, before: unknown) =>
      isPlaceholder(text) ? (before ?? []) : parse(text, before),
    );
  }
  // Commander has no public way to ask whether a command has an action.
  if (Reflect.get(command, '_actionHandler') !== null)
    command.action(() => void VALUE_CHECKS[path]?.(withoutPlaceholders(command.opts())));
  for (const child of command.commands) disarm(child, `${path} ${child.name()}`.trim(), flags);
}
disarm(program, '', ['--help']);

/** The command that these arguments call, such as `networks create`; empty if there is none. */
export function pathOf(words: readonly string[]): string {
  const path: string[] = [];
  let command: Command | undefined = program;
  for (const word of words) {
    command = command.commands.find((each) => [each.name(), ...each.aliases()].includes(word));
    if (command === undefined) break;
    path.push(command.name());
  }
  return path.join(' ');
}

/**
 * What overlayd would answer to these arguments, if it refuses them. A mention of a command may lack what
 * the command requires.
 */
export function usageProblem(words: readonly string[], isMention: boolean): string | undefined {
  errorText = '';
  try {
    // This program has all commands, whereas a real one is built for its first word.
    program.enablePositionalOptions(words[0] === 'compose').parse(words, { from: 'user' });
    return undefined;
  } catch (error) {
    if (error instanceof OverlaydError) return error.message;
    if (!(error instanceof CommanderError)) throw error;
    if (error.exitCode === 0) return undefined;
    const message = errorText.split('\n')[0]!.replace('overlayd: ', '');
    if (/missing|help/i.test(error.code)) {
      if (!isMention) return error.code === 'commander.help' ? 'a subcommand is missing' : message;
      // Commander reports a missing option before an unknown one.
      const unknown = words.find((word) => /^--[a-z-]+$/.test(word) && !FLAGS.get(pathOf(words))!.has(word));
      return unknown && `unknown option '${unknown}'`;
    }
    // A stand-in that follows no flag may be a subcommand, or further flags.
    const at = words.findLastIndex(
      (word, i) => [STAND_IN, '…'].includes(word) && !words[i - 1]?.startsWith('-'),
    );
    const isSubcommand = words.slice(0, at).join(' ') === pathOf(words);
    if (at === -1 || !/excess|unknown/.test(error.code)) return message;
    if (
      isSubcommand &&
      [...FLAGS.keys()].some((path) => ` ${path}`.startsWith(` ${pathOf(words)} `.replace('  ', ' ')))
    )
      return undefined;
    return usageProblem(words.toSpliced(at, 1), isMention);
  }
}
