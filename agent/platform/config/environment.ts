/**
 * Reads environment variables and flags. Both are text under the flag's name; lists have one item per word or
 * per flag.
 */
import { nearest } from './nearest.ts';
import { environmentName } from '../base/setting.ts';
import { OPTIONS } from './options.ts';
import { checkLayer } from './layer.ts';
import type { Locate } from './layer.ts';
import type { RawConfig } from './options.ts';
import { REMOVED_SETTINGS } from './removed.ts';

export type Environment = Readonly<Record<string, string | undefined>>;

/** Flag values from the command line by file key: text, list of texts, or true for a switch. */
export type FlagValues = Readonly<Record<string, string | readonly string[] | boolean | undefined>>;

/** Variables of overlayd that are not options of `run`. */
const OTHER_VARIABLES = ['OVERLAYD_CONFIG', 'OVERLAYD_SOCKET'];

export function readEnvironment(environment: Environment): RawConfig {
  const values: Record<string, unknown> = {};
  for (const option of OPTIONS) {
    const text = environment[environmentName(option.flag)];
    if (text === undefined || text === '') continue;
    // Network and peer specifications contain commas, so white space separates the items.
    values[option.key] = option.kind === 'list' ? text.trim().split(/\s+/) : text;
  }
  for (const key of REMOVED_SETTINGS.keys()) {
    const text = environment[environmentName(key)];
    if (text !== undefined && text !== '') values[key] = text;
  }
  return checkLayer(values, locateEnvironment, 'named');
}

export const locateEnvironment: Locate = ([key]) => environmentName(flagOf(key));

/** Unknown OVERLAYD_ variables: probably mistyped, and otherwise silently ignored. */
export function unknownVariables(environment: Environment): { name: string; nearest: string | undefined }[] {
  const known = [...OTHER_VARIABLES, ...OPTIONS.map(({ flag }) => environmentName(flag))];
  const removed = Array.from(REMOVED_SETTINGS.keys(), environmentName);
  return Object.keys(environment)
    .filter((name) => name.startsWith('OVERLAYD_') && !known.includes(name) && !removed.includes(name))
    .map((name) => ({ name, nearest: nearest(name, known) }));
}

export function readFlags(flags: FlagValues): RawConfig {
  const given = Object.entries(flags).filter(([, value]) => value !== undefined);
  return checkLayer(Object.fromEntries(given), locateFlag, 'named');
}

export const locateFlag: Locate = ([key]) => `--${flagOf(key)}`;

function flagOf(key: PropertyKey | undefined): string {
  return OPTIONS.find((option) => option.key === key)?.flag ?? String(key);
}
