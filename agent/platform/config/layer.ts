/**
 * Validates one source of configuration (file, environment or flags) against the schema; errors name the
 * location.
 *
 * Every source is validated completely, including values that another source overrides.
 */
import { z } from 'zod';
import { naturalOrder } from '../base/findings/limits.ts';
import { OverlaydError } from '../base/errors.ts';
import { didYouMean } from './nearest.ts';
import { OPTIONS } from './options.ts';
import type { OptionRow, RawConfig } from './options.ts';
import { removalMessage } from './removed.ts';
import { VALUE_SCHEMAS, networkSchema, staticPeerSchema } from './schema.ts';
import { spellValues } from './spelling.ts';
import { parseNetworkSpec, parseStaticPeer } from './spec.ts';

export type Path = readonly PropertyKey[];

/** Returns the location of a value, for messages: `overlayd.yaml:3:1`, `--gossip-port`, `OVERLAYD_JOIN`. */
export type Locate = (path: Path) => string;

/** Whether the location already names the top-level key: a flag or a variable does, a line number doesn't. */
export type Places = 'named' | 'numbered';

export interface Problem {
  readonly where: string;
  readonly message: string;
}

/** Locating a problem searches the file, so only this many are reported. */
const PROBLEMS_MAX = 50;

const configSchema = z.strictObject(
  Object.fromEntries(OPTIONS.map((option) => [option.key, schemaOf(option).optional()])),
);

function schemaOf({ type }: OptionRow): z.ZodType {
  if (typeof type === 'string') return VALUE_SCHEMAS[type];
  return z.enum(type, `expected ${type.slice(0, -1).join(', ')} or ${type.at(-1)}`);
}

/** Exit code 2: usage error. */
export function configError(problems: readonly Problem[], hint?: string): OverlaydError {
  const lines = problems.map(({ where, message }) => (where === '' ? message : `${where}: ${message}`));
  return new OverlaydError('OVL_CONFIG_INVALID', lines.join('\n'), {
    exitCode: 2,
    details: { problems },
    ...(hint !== undefined && { hint }),
  });
}

/** Validates a source's values. Throws one OverlaydError that lists all problems. */
export function checkLayer(
  values: Readonly<Record<string, unknown>>,
  locate: Locate,
  places: Places,
): RawConfig {
  const problems: Problem[] = [];
  const spelled = spellValues(values);
  const expanded = {
    ...spelled,
    ...expandSpecs(spelled, 'networks', parseNetworkSpec, locate, problems),
    ...expandSpecs(spelled, 'static-peers', parseStaticPeer, locate, problems),
  };
  const result = configSchema.safeParse(expanded, { reportInput: true });
  for (const issue of result.error?.issues.slice(0, PROBLEMS_MAX) ?? [])
    problems.push(...problemsOf(issue, locate, places));
  if (problems.length > 0 || !result.success) throw configError(inFileOrder(problems));
  return result.data;
}

/** Sorted by location, with line 9 before line 10. */
function inFileOrder(problems: readonly Problem[]): Problem[] {
  return problems.toSorted((a, b) => naturalOrder(a.where, b.where));
}

/**
 * Parses the items of a list that are given as spec text. Invalid ones are left out and reported in
 * `problems`.
 */
function expandSpecs(
  values: Readonly<Record<string, unknown>>,
  key: 'networks' | 'static-peers',
  parse: (spec: string) => unknown,
  locate: Locate,
  problems: Problem[],
): Record<string, unknown> {
  const list = values[key];
  if (!Array.isArray(list)) return {};
  const expanded = list.map((item: unknown, index) => {
    if (typeof item !== 'string') return item;
    // A flag or a variable has no other way to give an empty list.
    if (item === '[]') return undefined;
    try {
      return parse(item);
    } catch (error) {
      if (problems.length < PROBLEMS_MAX)
        problems.push({ where: locate([key, index]), message: (error as Error).message });
      return undefined;
    }
  });
  return { [key]: expanded.filter((item) => item !== undefined) };
}

function problemsOf(issue: z.core.$ZodIssue, locate: Locate, places: Places): Problem[] {
  if (issue.code === 'unrecognized_keys') {
    const known = knownKeys(issue.path);
    const isTopLevel = issue.path.length === 0;
    return issue.keys.slice(0, PROBLEMS_MAX).map((key) => ({
      where: locate([...issue.path, key]),
      message: (isTopLevel && removalMessage(key)) || `unknown key "${key}"${didYouMean(key, known)}`,
    }));
  }
  const name = places === 'named' && issue.path.length === 1 ? '' : keyName(issue.path);
  const message = messageOf(issue);
  return [{ where: locate(issue.path), message: name === '' ? message : `${name}: ${message}` }];
}

/**
 * The message for a schema violation, with the value added if the message lacks it. A gossip key given
 * instead of a file name is never shown.
 */
function messageOf({ code, input, message, path }: z.core.$ZodIssue): string {
  if (code === 'invalid_type' && input === undefined) return 'is missing';
  if (input === null) return 'has no value: set one, or remove the line';
  const isShown = path[0] !== 'keyring' && ['string', 'number', 'boolean'].includes(typeof input);
  return isShown && !message.includes(', got ') ? `${message}, got ${JSON.stringify(input)}` : message;
}

function knownKeys(path: Path): string[] {
  if (path[0] === 'networks') return Object.keys(networkSchema.shape);
  if (path[0] === 'static-peers') return Object.keys(staticPeerSchema.shape);
  return Object.keys(configSchema.shape);
}

/** Formats a path like `networks[0].vni`. */
function keyName(path: Path): string {
  return path.reduce<string>((name, part) => {
    if (typeof part === 'number') return `${name}[${part}]`;
    return name === '' ? String(part) : `${name}.${String(part)}`;
  }, '');
}
