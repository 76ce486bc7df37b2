/** Reads and writes the options of a network as its labels, by the rows of option-table.ts. */
import { z } from 'zod';
import type { Labels } from '../../../proto/networks/change-times.ts';
import { OPTION_KEYS, STORED_OPTIONS, TIMED_OPTIONS } from '../../../proto/networks/options.ts';
import type { OptionKey, StoredOption, TimedOption } from '../../../proto/networks/options.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { outboundList } from '../../platform/config/schema.ts';
import { OPTION_ROWS } from './option-table.ts';
import type { OptionRow } from './option-table.ts';

export { OPTION_KEYS, TIMED_OPTIONS as UPDATABLE_KEYS };
export type { Labels, OptionKey };

export type OptionValues = { [K in OptionKey]: (typeof OPTION_ROWS)[K]['default'] };
export type GivenOptions = { [K in OptionKey]?: OptionValues[K] | undefined };

/**
 * What a container may send. By default (undefined), one with CAP_NET_ADMIN may also take a free address
 * (port-guard.ts).
 */
export type GuardMode = OptionValues['guard'];

/** In an update, this word stands for a default that is undefined, or for a choice that nobody has made. */
export const DEFAULT_WORD = 'default';
type UpdateValue<K extends OptionKey, V = OptionValues[K]> =
  | (V extends undefined ? typeof DEFAULT_WORD : V)
  | (K extends 'policy' | 'hostGateway' ? typeof DEFAULT_WORD : never);

function objectOf<K extends OptionKey>(keys: readonly K[], valueOf: (key: K) => unknown): Record<K, unknown> {
  return Object.fromEntries(keys.map((key) => [key, valueOf(key)])) as Record<K, unknown>;
}

/** Both rows of each option. */
export const NETWORK_OPTIONS = objectOf(OPTION_KEYS, (key) => ({
  ...STORED_OPTIONS[key],
  ...OPTION_ROWS[key],
})) as {
  readonly [K in OptionKey]: StoredOption & OptionRow<OptionValues[K]>;
};

/** The fields in which a state file stores options. */
export const optionFields = objectOf(OPTION_KEYS, (key) => OPTION_ROWS[key].schema.optional()) as {
  [K in OptionKey]: z.ZodOptional<z.ZodType<OptionValues[K]>>;
};

const updateFields = objectOf(TIMED_OPTIONS, (key) => {
  const choices = updateChoices(key);
  const { schema, default: unset } = OPTION_ROWS[key];
  if (!choices.includes(DEFAULT_WORD)) return schema.optional();

  return (typeof unset === 'boolean' ? z.literal([true, false, DEFAULT_WORD]) : z.enum(choices)).optional();
}) as { [K in TimedOption]: z.ZodOptional<z.ZodType<UpdateValue<K>>> };

/**
 * The options that can change while containers run (`POST /v1/networks/NAME/update`). Missing ones keep their
 * value.
 */
export const networkUpdateSchema = z.strictObject({
  ...updateFields,
  allowOut: outboundList,
  encrypted: z.literal(true).optional().describe('Encrypts the network. This cannot be undone'),
  confirm: z
    .literal(true)
    .optional()
    .describe('Ends the warnings that the network lacks a protection of a removed network of its name'),
});
export type NetworkUpdate = z.infer<typeof networkUpdateSchema>;

/** The value with which an update turns the option off. */
export function defaultText(key: OptionKey): string {
  return `${OPTION_ROWS[key].default ?? DEFAULT_WORD}`;
}

/** The values that an update accepts for the option, or their forms. */
export function updateChoices(key: OptionKey): string[] {
  const { values, storesDefault } = OPTION_ROWS[key];
  return [
    defaultText(key),
    ...values.map(({ value }) => `${value}`),
    ...(storesDefault ? [DEFAULT_WORD] : []),
  ];
}

/** How a network behaves after an update of its policy mode. */
export function modeOfUpdate(policy: NonNullable<NetworkUpdate['policy']>): OptionValues['policy'] {
  return policy === DEFAULT_WORD ? 'off' : policy;
}

/** Whether the update sets an option that has a time. Encryption has none. */
export function setsOptions(update: NetworkUpdate): boolean {
  return TIMED_OPTIONS.some((key) => update[key] !== undefined);
}

export function onlyConfirms({ confirm, ...rest }: NetworkUpdate): boolean {
  return confirm === true && Object.values(rest).every((value) => value === undefined);
}

/** The command that encrypts one network or several, for the advice in messages. */
export const encryptCommand = (names: string): string => `"overlayd networks update ${names} --encrypted"`;

interface Labelled {
  readonly labels?: Labels | undefined;
}

export function optionOf<K extends OptionKey>({ labels = {} }: Labelled, key: K): OptionValues[K] {
  const row = NETWORK_OPTIONS[key];
  const text = labels[row.label];
  if (row.parse !== undefined) return (text ?? row.default) as OptionValues[K];

  const found = row.values.find(({ value }) => row.labels.some((label) => labels[label] === `${value}`));
  if (found !== undefined) return found.value;

  if (text === undefined || text === `${row.default}`) return row.default;
  return row.ifUnknown ?? row.default;
}

/**
 * Whether the network has a policy mode, which may be `off`. A network without one behaves as with `off`, but
 * nobody has chosen to ignore rules there, so it refuses them.
 */
export function hasPolicyMode(network: Labelled): boolean {
  return storedOptionOf(network, 'policy') !== undefined;
}

/** Like `optionOf`, but undefined for a default that is stored if named, and that nobody has named. */
export function storedOptionOf<K extends OptionKey>(network: Labelled, key: K): OptionValues[K] | undefined {
  const { storesDefault, label } = NETWORK_OPTIONS[key];
  return storesDefault && network.labels?.[label] === undefined ? undefined : optionOf(network, key);
}

/** The network's value of the option, as an update would name it. */
export function updateValueOf(network: Labelled, key: OptionKey): string | boolean {
  return storedOptionOf(network, key) ?? DEFAULT_WORD;
}

export function optionsOf(network: Labelled, keys: readonly OptionKey[] = OPTION_KEYS): GivenOptions {
  return Object.fromEntries(keys.map((key) => [key, optionOf(network, key)]));
}

/** Whether the value is given, and is not the option's default. */
export function isSet(key: OptionKey, value: GivenOptions[OptionKey]): boolean {
  return value !== undefined && value !== NETWORK_OPTIONS[key].default;
}

/** Whether the value is given, and needs a label. */
export function isStored(key: OptionKey, value: GivenOptions[OptionKey]): boolean {
  return NETWORK_OPTIONS[key].storesDefault ? value !== undefined : isSet(key, value);
}

/** The labels that store these options. */
export function optionLabels(options: GivenOptions): Labels {
  const stored = OPTION_KEYS.filter((key) => isStored(key, options[key]));
  return labelsOf(options, stored);
}

/**
 * The labels that request a network. They include the defaults that the user has named, which an existing
 * network must have too, and which override an inherited option.
 */
export function requestLabels(options: GivenOptions): Labels {
  const named = OPTION_KEYS.filter((key) => options[key] !== undefined);
  return labelsOf(options, named);
}

/** The options that a request names. */
export function namedKeys({ labels = {} }: Labelled): OptionKey[] {
  return OPTION_KEYS.filter((key) => Object.hasOwn(labels, NETWORK_OPTIONS[key].label));
}

function labelsOf(options: GivenOptions, keys: readonly OptionKey[]): Labels {
  return Object.fromEntries(keys.map((key) => [NETWORK_OPTIONS[key].label, `${options[key]}`]));
}

/** The option as a user writes it after `--opt`, for example `mesh` or `guard=off`. */
export function optionText(key: OptionKey, value: OptionValues[OptionKey]): string {
  const { name, storesDefault } = NETWORK_OPTIONS[key];
  return value === true && !storesDefault ? name : `${name}=${value}`;
}

/** The options of a network that are stored, as `optionText` writes them. */
export function optionTexts(network: Labelled): string[] {
  return OPTION_KEYS.flatMap((key) => {
    const value = storedOptionOf(network, key);
    return isStored(key, value) ? optionText(key, value) : [];
  });
}

/** Policy believes the source addresses of containers, so it needs the guard. Throws OverlaydError. */
export function refuseUnguardedPolicy(name: string, network: Labelled): void {
  const mode = optionOf(network, 'policy');
  if (mode === 'off' || optionOf(network, 'guard') !== 'off') return;

  throw new OverlaydError(
    'OVL_POLICY_OBSTACLE',
    `network "${name}" cannot have both policy=${mode} and guard=off: without the guard, a container can use the address of another`,
    { hint: 'Use the default guard, or policy=off.', exitCode: 2 },
  );
}

/**
 * The guard that applies. Two hosts may set `guard=off` and a policy mode at the same time, and the mode then
 * wins.
 */
export function guardOf(network: Labelled): GuardMode {
  const guard = optionOf(network, 'guard');
  const isOverridden = guard === 'off' && optionOf(network, 'policy') !== 'off';
  return isOverridden ? undefined : guard;
}

/** Call before a network gets a TAP that machines share, or such a machine. Throws OverlaydError. */
export function refuseSharedTap(network: Labelled & { readonly name: string }): void {
  const mode = optionOf(network, 'policy');
  if (mode === 'off') return;

  throw new OverlaydError(
    'OVL_POLICY_OBSTACLE',
    `network "${network.name}" has policy=${mode}, so it cannot have a shared TAP or machines on one: they can use any address`,
    {
      hint: 'Connect containers with the overlayd driver or "overlayd attach", or use a network without policy.',
    },
  );
}
