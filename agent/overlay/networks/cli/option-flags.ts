/** The flags with which `networks create` and `update` set options. */
import { Option } from 'commander';
import type { Command } from 'commander';
import { OverlaydError } from '../../../platform/base/errors.ts';
import { collect } from '../../../platform/cli/client-command.ts';
import { printable } from '../../../platform/cli/output.ts';
import { NETWORK_OPTIONS } from '../options.ts';

/** Flags that `create` and `update` both accept in place of `--opt`. */
export interface OptionFlags {
  readonly opt?: readonly string[];
  readonly policy?: string;
  readonly allowOut?: string[];
  readonly mesh?: true;
  readonly routed?: true;
}

/** One `--opt`, with its name in lower case. */
export type Opt = [name: string, value: string];

export function withOptionFlags(command: Command): Command {
  return command
    .option('--policy <MODE>', 'the mode of network policy: off, audit, labels or deny')
    .addOption(
      new Option(
        '--allow-out <RULES>',
        'let every container reach only the other containers and these rules; sets the mode labels unless the mode is deny; repeatable',
      ).argParser(collect),
    )
    .option('--mesh', 'the same as --opt mesh')
    .option('--routed', 'the same as --opt routed');
}

/** Returns all options as `--opt` gives them. Throws OverlaydError if a flag contradicts `--opt`. */
export function optsOf({ opt = [], policy, mesh, routed }: OptionFlags): Opt[] {
  const opts = opt.map(pairOf).map(([name, value]): Opt => [name.toLowerCase(), value]);
  const valuesOf = (wanted: string): string[] =>
    opts.flatMap(([name, value]) => (name === wanted ? value : []));

  for (const [name, flag] of Object.entries({ policy, mesh, routed })) {
    if (flag === undefined) continue;

    const text = String(flag);
    const other = valuesOf(name).find((value) => (value || 'true').toLowerCase() !== text.toLowerCase());
    if (other !== undefined)
      throw new OverlaydError('OVL_USAGE', `--${name} contradicts --opt ${name}=${printable(other)}`, {
        exitCode: 2,
      });

    opts.push([name, text]);
  }

  // The parts of a repeated list are joined, because the last value of an option wins.
  for (const { name, isList } of Object.values(NETWORK_OPTIONS)) {
    const parts = valuesOf(name);
    if (isList && parts.length > 1) opts.push([name, parts.join('+')]);
  }

  return opts;
}

export function pairOf(text: string): [string, string] {
  const at = text.indexOf('=');
  return at === -1 ? [text, ''] : [text.slice(0, at), text.slice(at + 1)];
}
