/**
 * Parses `--opt KEY[=VALUE]` for Docker, Podman, labels and overlayd's own commands. Unknown options are
 * errors, so that a typo is not ignored.
 */
import { didYouMean } from '../../platform/config/nearest.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { NETWORK_OPTIONS, OPTION_KEYS, optionText } from './options.ts';
import type { GivenOptions, OptionKey, OptionValues } from './options.ts';

export interface NetworkOptions extends GivenOptions {
  /** The network's name in the cluster; default: its name in Docker. */
  name?: string;
  vni?: number;
  mtu?: number;
  encrypted?: boolean;
}

const VNI_MAX = 0xff_ffff;
const MTU_MIN = 68;
const MTU_MAX = 65_485;
/** Docker's own option, which its bridge driver accepts too. */
export const DOCKER_MTU = 'com.docker.network.driver.mtu';
export const DOCKER_PREFIX = 'com.docker.';
export const OPTION_NAMES = [
  'name',
  'vni',
  'mtu',
  'encrypted',
  ...OPTION_KEYS.map((key) => NETWORK_OPTIONS[key].name),
];
export const NAME_PATTERN = /^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$/;

/** Throws OverlaydError. */
export function readOptions(given: Readonly<Record<string, unknown>>): NetworkOptions {
  const options: NetworkOptions = {};
  for (const [name, raw] of Object.entries(given)) {
    const value = String(raw);
    const key = OPTION_KEYS.find((each) =>
      [NETWORK_OPTIONS[each].name, NETWORK_OPTIONS[each].alias].includes(name),
    );

    if (key !== undefined) Object.assign(options, { [key]: parseOption(key, value, 'OVL_DOCKER_OPTION') });
    else if (name === 'name') options.name = readName(value);
    else if (name === 'vni') options.vni = integer(name, value, 1, VNI_MAX);
    else if (name === 'mtu' || name === DOCKER_MTU) options.mtu = integer(name, value, MTU_MIN, MTU_MAX);
    else if (name === 'encrypted') options.encrypted = truth(name, value);
    // bridge-options.ts judges Docker's other options, which an existing network may have.
    else if (!name.startsWith(DOCKER_PREFIX)) throw unknown(name);
  }

  return options;
}

/**
 * Parses the value of one option, in any case of letters. Throws OverlaydError, with `code` unless the option
 * has its own.
 */
export function parseOption<K extends OptionKey>(key: K, text: string, code = 'OVL_USAGE'): OptionValues[K] {
  const { name, parse, values, default: unset, ifInvalid } = NETWORK_OPTIONS[key];
  if (parse !== undefined) return parse(text);

  const choices = [...values.map(({ value }) => value), unset].filter((value) => value !== undefined);
  const found = choices.find((value) => value === truthOf(text) || value === text.toLowerCase());
  if (found !== undefined) return found;

  const texts = choices.map(String);
  const alternatives = `${texts.slice(0, -1).join(', ')} or ${texts.at(-1)}`;
  const demand = ifInvalid?.demand ?? `--opt ${name} must be ${alternatives}`;
  throw new OverlaydError(ifInvalid?.code ?? code, `${demand}, not "${text}"`, {
    hint: ifInvalid?.hint ?? `Use --opt ${optionText(key, choices[0])}, or omit the option.`,
    exitCode: 2,
  });
}

/** An option without a value, such as `--opt encrypted`, arrives as an empty string. */
export function truthOf(value: string): boolean | undefined {
  if (['', 'true', '1', 'yes'].includes(value.toLowerCase())) return true;
  return ['false', '0', 'no'].includes(value.toLowerCase()) ? false : undefined;
}

export function readName(value: string): string {
  if (NAME_PATTERN.test(value)) return value;
  throw bad(
    `"${value}" is not a valid name for an overlayd network`,
    "Use 1 to 63 letters, digits, dots, dashes or underscores, starting with a letter or digit. --opt name=NAME sets a name that differs from the Docker network's.",
  );
}

function integer(key: string, value: string, min: number, max: number): number {
  const number = Number(value);
  if (/^\d{1,9}$/.test(value) && number >= min && number <= max) return number;
  throw bad(`--opt ${key} must be an integer from ${min} to ${max}, not "${value}"`, `Use --opt ${key}=N.`);
}

function truth(key: string, value: string): boolean {
  const parsed = truthOf(value);
  if (parsed !== undefined) return parsed;
  throw bad(
    `--opt ${key} must be true or false, not "${value}"`,
    `Use --opt ${key} without a value to turn it on.`,
  );
}

function unknown(key: string): OverlaydError {
  return bad(
    `unknown --opt ${key}${didYouMean(key, OPTION_NAMES)}`,
    `Valid options: ${OPTION_NAMES.join(', ')}.`,
  );
}

function bad(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_DOCKER_OPTION', message, { hint, exitCode: 2 });
}
