/**
 * Normalizes common alternative spellings of configuration values to the form that the schema expects.
 * Unrecognized values are left unchanged, so that the schema reports them.
 */
import { LOG_LEVELS } from '../base/log-options.ts';
import { OPTIONS } from './options.ts';
import type { OptionRow } from './options.ts';
import { NUMBERS, PLURALS, numberIfDigits, switchOf } from './spec.ts';

type Values = Readonly<Record<string, unknown>>;

const SYNONYMS: Readonly<Record<string, string>> = { warning: 'warn' };

/** `values` and the result are indexed by configuration key. */
export function spellValues(values: Values): Record<string, unknown> {
  const options = new Map<string, OptionRow>(OPTIONS.map((option) => [option.key, option]));
  return Object.fromEntries(
    Object.entries(values).map(([key, value]) => {
      const option = options.get(key);
      return [key, option === undefined ? value : spell(option, value)];
    }),
  );
}

function spell({ key, kind, type }: OptionRow, value: unknown): unknown {
  if (kind === 'integer') return numberOf(value);
  if (kind === 'switch') return switchOf(value);
  if (kind === 'text') return wordOf(choicesOf(type), value);
  const list = listOf(key === 'networks' ? withNames(value) : value);
  if (!Array.isArray(list)) return list;
  if (key === 'networks') return list.map(spellNetwork);
  if (type === 'portList')
    return list.flatMap((item) => partsOf(typeof item === 'number' ? `${item}` : item));
  return key === 'join' || type === 'prefixList' ? list.flatMap(partsOf) : list;
}

/**
 * Converts a mapping in the style of a Compose file, such as `{ blue: { vni: 1 } }`, to a list of named
 * networks.
 */
function withNames(value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  const entries: [string, unknown][] = Object.entries(value);
  const isNamed =
    entries.length > 0 && entries.every(([, each]) => typeof each === 'object' && each !== null);
  return isNamed ? entries.map(([name, network]) => ({ name, ...(network as object) })) : value;
}

/** Splits an item at commas and spaces, which cannot occur in a host name or an address. */
function partsOf(item: unknown): unknown[] {
  const parts = typeof item === 'string' ? item.split(/[\s,]+/).filter((part) => part !== '') : [];
  return parts.length === 0 ? [item] : parts;
}

function spellNetwork(network: unknown): unknown {
  if (typeof network !== 'object' || network === null) return network;
  return Object.fromEntries(
    Object.entries(network).map(([key, value]: [string, unknown]) => {
      if (NUMBERS.has(key)) return [key, numberOf(value)];
      const plural = PLURALS[key];
      const several = typeof value === 'string' && value.includes(',') ? partsOf(value) : value;
      if (plural !== undefined && Array.isArray(several)) return [plural, several];
      if (Object.values(PLURALS).includes(key)) return [key, listOf(value)];
      return [key, key === 'encrypted' ? switchOf(value) : value];
    }),
  );
}

/** Wraps a single item in a list. */
function listOf(value: unknown): unknown {
  return Array.isArray(value) || value === null ? value : [value];
}

function numberOf(value: unknown): unknown {
  return typeof value === 'string' ? numberIfDigits(value.trim()) : value;
}

/**
 * Matches a value to one of `choices`, ignoring case. YAML may have parsed an unquoted `on` or `off` as a
 * boolean.
 */
function wordOf(choices: readonly string[], value: unknown): unknown {
  if (typeof value === 'boolean') return choices.includes('on') ? (value ? 'on' : 'off') : value;
  if (typeof value !== 'string') return value;
  const word = value.trim().toLowerCase();
  return [word, SYNONYMS[word]].find((each) => each !== undefined && choices.includes(each)) ?? value;
}

function choicesOf(type: OptionRow['type']): readonly string[] {
  if (type === 'logLevel') return LOG_LEVELS;
  return typeof type === 'string' ? [] : type;
}
