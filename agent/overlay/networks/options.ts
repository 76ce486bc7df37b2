/**
 * The table of network options (`--opt NAME=VALUE`), from which the CLI, the Docker driver and
 * `networks update` take their names, values and checks.
 *
 * An option is stored as a label of the network, and only if it differs from its default. A host of an older
 * version keeps a label that it does not know, and behaves as with the default.
 */
import { z } from 'zod';
import { OPTION_LABELS } from '../../../proto/networks/change-times.ts';
import type { Labels } from '../../../proto/networks/change-times.ts';
import {
  HOST_GATEWAY_LABEL,
  MASQUERADE_LABEL,
  NO_EGRESS_HOSTS,
  POLICY_MODES,
} from '../../../proto/networks/protections.ts';
import type { PolicyMode } from '../../../proto/policy/declared.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { outboundList } from '../../platform/config/schema.ts';
import type { Capability } from './cluster-hosts.ts';

export type { Labels };

const GUARD_MODES = ['off', 'strict'] as const;
/**
 * What a container may send. By default (undefined), one with CAP_NET_ADMIN may also take a free address
 * (port-guard.ts).
 */
export type GuardMode = (typeof GUARD_MODES)[number] | undefined;

/** The network's Docker API is off, lists the containers of administrators, or also those of workers. */
const discoverySchema = z.literal([false, true, 'all']);

interface OptionValues {
  routed: boolean;
  mesh: boolean;
  hostGateway: boolean;
  guard: GuardMode;
  policy: PolicyMode;
  discovery: z.infer<typeof discoverySchema>;
  /** The canonical list of egress-via.ts. */
  egressVia: string;
  /** Outbound traffic has the host's address as its source, instead of the container's. */
  masquerade: boolean;
}
export type OptionKey = keyof OptionValues;
export type GivenOptions = { [K in OptionKey]?: OptionValues[K] | undefined };

/** How the hosts confirm an update. */
export interface Confirmation {
  /**
   * `users` are the hosts that handle the network's frames. `permitted` adds all that may use the network,
   * because a host that is cut off can start its first container there.
   */
  readonly hosts: 'users' | 'permitted';
  /** A host without this capability behaves as with the default, and is not awaited. */
  readonly capability?: Capability;
  /** The field of a host's report, if that is not the option's key. */
  readonly field?: string;
  /** Describes the consequence if these hosts have not confirmed the update. */
  readonly warning: (hosts: string) => string;
}

interface OptionRow<V> {
  /** The name after `--opt`. */
  readonly name: string;
  readonly label: string;
  /** Another name, which counts as a label and as an option of Docker. */
  readonly alias?: string;
  readonly default: V;
  /** The value of a label that this version does not know, if that must not count as the default. */
  readonly ifUnknown?: V;
  /** The values that the label can have, each with its help text. */
  readonly values: readonly { readonly value: V; readonly help?: string }[];
  /** The label's text is the value, and `values` only shows its form. */
  readonly isFreeText?: true;
  /**
   * The texts that `overlayd networks create` accepts as the value. Without them, only Docker has the option.
   */
  readonly cliValues?: readonly string[];
  /** The option works only if the hosts are the network's gateway. This describes the error otherwise. */
  readonly needsGateway?: { readonly code: string; readonly refusal: string };
  readonly confirmation?: Confirmation;
}

/** In the order of the help text. */
export const NETWORK_OPTIONS: { readonly [K in OptionKey]: OptionRow<OptionValues[K]> } = {
  routed: {
    name: 'routed',
    label: OPTION_LABELS.routed[0],
    alias: OPTION_LABELS.routed[1],
    default: false,
    values: [{ value: true, help: 'containers can reach all other routed networks' }],
    cliValues: ['', 'true'],
    needsGateway: { code: 'OVL_ROUTED', refusal: 'cannot be routed to others' },
  },
  mesh: {
    name: 'mesh',
    label: OPTION_LABELS.mesh[0],
    default: false,
    values: [{ value: true, help: 'published ports are open on every host' }],
    cliValues: ['', 'true'],
    needsGateway: { code: 'OVL_MESH', refusal: 'cannot have mesh ports' },
  },
  hostGateway: {
    name: 'host-gateway',
    label: HOST_GATEWAY_LABEL,
    default: true,
    values: [{ value: false, help: 'the hosts never act as the gateway' }],
    cliValues: ['', 'true', 'false'],
  },
  guard: {
    name: 'guard',
    label: OPTION_LABELS.guard[0],
    default: undefined,
    values: [
      {
        value: 'off',
        help: 'containers of the Docker driver may send anything, such as DHCP server replies',
      },
      { value: 'strict', help: 'they may send only from addresses that Docker assigned' },
    ],
    cliValues: GUARD_MODES,
  },
  policy: {
    name: 'policy',
    label: OPTION_LABELS.policy[0],
    default: 'off',
    ifUnknown: 'deny',
    values: [
      { value: 'audit', help: 'connections are judged as with deny and logged, but all pass' },
      { value: 'labels', help: 'a container with overlayd.allow accepts only the listed connections' },
      { value: 'deny', help: 'as with labels, but a container without overlayd.allow accepts none' },
    ],
    cliValues: POLICY_MODES,
    confirmation: {
      hosts: 'users',
      capability: 'policy',
      field: 'mode',
      warning: (hosts) =>
        `the policy mode is stored, but ${hosts} did not confirm it, and may still treat traffic as before. A host applies the mode when it is reachable and runs a release with network policy.`,
    },
  },
  discovery: {
    name: 'discovery',
    label: OPTION_LABELS.discovery[0],
    default: false,
    values: [
      { value: true, help: 'every host serves a read-only Docker API with the containers of all hosts' },
      { value: 'all', help: 'that API also lists the containers of workers' },
    ],
    cliValues: ['', 'true', 'false', 'all'],
  },
  egressVia: {
    name: 'egress-via',
    label: OPTION_LABELS.egressVia[0],
    default: NO_EGRESS_HOSTS,
    values: [{ value: 'DESTINATION@HOST', help: 'traffic to "internet" or a prefix leaves via that host' }],
    isFreeText: true,
    cliValues: [],
    needsGateway: { code: 'OVL_EGRESS_OBSTACLE', refusal: 'cannot have egress hosts' },
    confirmation: {
      hosts: 'permitted',
      capability: 'egressHosts',
      warning: (hosts) =>
        `the egress hosts are stored, but ${hosts} did not confirm them, so containers there may still connect from their former address. A host confirms them when it is reachable and runs a release with egress hosts.`,
    },
  },
  masquerade: { name: 'masquerade', label: MASQUERADE_LABEL, default: true, values: [{ value: false }] },
};

export const OPTION_KEYS = Object.keys(NETWORK_OPTIONS) as readonly OptionKey[];

const CHOICE_SCHEMAS: Partial<Record<OptionKey, z.ZodType>> = {
  guard: z.enum(GUARD_MODES),
  policy: z.enum(POLICY_MODES),
  discovery: discoverySchema,
  egressVia: z.string(),
};

/** The fields in which a state file stores options. */
export const optionFields = Object.fromEntries(
  OPTION_KEYS.map((key) => [key, (CHOICE_SCHEMAS[key] ?? z.boolean()).optional()]),
) as unknown as { [K in OptionKey]: z.ZodOptional<z.ZodType<OptionValues[K]>> };

/**
 * The options that can change while containers run (`POST /v1/networks/NAME/update`). Missing ones keep their
 * value.
 */
export const networkUpdateSchema = z.strictObject({
  mesh: z.boolean().optional(),
  routed: z.boolean().optional(),
  guard: z.enum(['default', 'strict', 'off']).optional(),
  policy: z.enum(POLICY_MODES).optional(),
  discovery: discoverySchema.optional(),
  egressVia: z.string().optional().describe('Replaces the egress hosts: `DESTINATION@HOST+…`, or `none`'),
  allowOut: outboundList,
  encrypted: z.literal(true).optional().describe('Encrypts the network. This cannot be undone'),
  confirm: z
    .literal(true)
    .optional()
    .describe('Ends the warnings that the network lacks a protection of a removed network of its name'),
});
export type NetworkUpdate = z.infer<typeof networkUpdateSchema>;
export const UPDATABLE_KEYS = networkUpdateSchema
  .keyof()
  .exclude(['allowOut', 'encrypted', 'confirm']).options;

/** Whether the update sets an option that has a time. Encryption has none. */
export function setsOptions(update: NetworkUpdate): boolean {
  return UPDATABLE_KEYS.some((key) => update[key] !== undefined);
}

export function onlyConfirms({ confirm, ...rest }: NetworkUpdate): boolean {
  return confirm === true && Object.values(rest).every((value) => value === undefined);
}

/** The command that encrypts a network, for the advice in messages. */
export const encryptCommand = (name: string): string => `"overlayd networks update ${name} --encrypted"`;

interface Labelled {
  readonly labels?: Labels | undefined;
}

export function optionOf<K extends OptionKey>({ labels = {} }: Labelled, key: K): OptionValues[K] {
  const { label, alias = label, values, default: unset, ifUnknown, isFreeText } = NETWORK_OPTIONS[key];
  if (isFreeText) return (labels[label] ?? unset) as OptionValues[K];
  const found = values.find(({ value }) => labels[label] === `${value}` || labels[alias] === `${value}`);
  if (found !== undefined) return found.value;
  return [undefined, `${unset}`].includes(labels[label]) ? unset : (ifUnknown ?? unset);
}

export function optionsOf(network: Labelled, keys: readonly OptionKey[] = OPTION_KEYS): GivenOptions {
  return Object.fromEntries(keys.map((key) => [key, optionOf(network, key)]));
}

/** Whether the value is given, and is not the option's default. */
export function isSet(key: OptionKey, value: GivenOptions[OptionKey]): boolean {
  return value !== undefined && value !== NETWORK_OPTIONS[key].default;
}

/** The labels that store these options. */
export function optionLabels(options: GivenOptions): Labels {
  const stored = OPTION_KEYS.filter((key) => isSet(key, options[key]));
  return Object.fromEntries(stored.map((key) => [NETWORK_OPTIONS[key].label, `${options[key]}`]));
}

/** The labels that request a new network. They include a default that overrides an inherited option. */
export function requestLabels(options: GivenOptions): Labels {
  return {
    ...optionLabels(options),
    ...(options.policy === 'off' && { [NETWORK_OPTIONS.policy.label]: 'off' }),
    ...(options.egressVia !== undefined && { [NETWORK_OPTIONS.egressVia.label]: options.egressVia }),
  };
}

/** The option as a user writes it after `--opt`, for example `mesh` or `guard=off`. */
export function optionText(key: OptionKey, value: OptionValues[OptionKey]): string {
  const { name } = NETWORK_OPTIONS[key];
  return value === true ? name : `${name}=${value}`;
}

/** The options of a network that differ from their defaults, as `optionText` writes them. */
export function optionTexts(network: Labelled): string[] {
  return OPTION_KEYS.flatMap((key) => {
    const value = optionOf(network, key);
    return isSet(key, value) ? optionText(key, value) : [];
  });
}

/** Parses the value of `--opt guard=`. Throws OverlaydError. */
export function parseGuardMode(value: string): GuardMode {
  const mode = GUARD_MODES.find((known) => known === value.toLowerCase());
  if (mode !== undefined) return mode;
  throw new OverlaydError('OVL_GUARD_OPTION', `--opt guard must be off or strict, not "${value}"`, {
    hint: 'Omit it for the default: a container with CAP_NET_ADMIN may take free addresses.',
    exitCode: 2,
  });
}

/** Parses the value of `--opt policy=`. Throws OverlaydError. */
export function parsePolicyMode(value: string): PolicyMode {
  const mode = POLICY_MODES.find((known) => known === value.toLowerCase());
  if (mode !== undefined) return mode;
  throw new OverlaydError(
    'OVL_POLICY_OPTION',
    `the policy mode must be off, audit, labels or deny, not "${value}"`,
    {
      hint: 'Start with audit, which logs what deny would drop.',
      exitCode: 2,
    },
  );
}

/** Parses the value of `--opt discovery=`. Throws OverlaydError. */
export function parseDiscovery(value: string): OptionValues['discovery'] {
  const parsed = value.toLowerCase() === 'all' ? 'all' : truthOf(value);
  if (parsed !== undefined) return parsed;
  throw new OverlaydError('OVL_USAGE', `--opt discovery must be true, all or false, not "${value}"`, {
    hint: 'Use --opt discovery without a value, unless the containers of workers must be listed too.',
    exitCode: 2,
  });
}

/** An option without a value, such as `--opt encrypted`, arrives as an empty string. */
export function truthOf(value: string): boolean | undefined {
  if (['', 'true', '1', 'yes'].includes(value.toLowerCase())) return true;
  return ['false', '0', 'no'].includes(value.toLowerCase()) ? false : undefined;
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
  return guard === 'off' && optionOf(network, 'policy') !== 'off' ? undefined : guard;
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
