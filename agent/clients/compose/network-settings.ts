/**
 * Turns the keys of a network in the file into a request for a network of the cluster.
 *
 * Compose ignores the settings of an external network, which the override makes of it. So each key either
 * goes into the request or becomes a problem, also an unknown one, which may be a restriction. Options and
 * labels are read by the code of Docker's driver.
 */
import { canonicalCidr } from '../../../proto/prefix.ts';
import { OverlaydError, sentence } from '../../platform/base/errors.ts';
import { printable } from '../../platform/cli/output.ts';
import { canonicalIp } from '../../platform/config/address.ts';
import { unmetOptions } from '../../overlay/networks/bridge-options.ts';
import { readOptions, truthOf } from '../../overlay/networks/given-options.ts';
import type { NetworkOptions } from '../../overlay/networks/given-options.ts';
import type { NetworkSpec } from '../../overlay/networks/interface.ts';
import { checkSpec, specOf } from '../../overlay/networks/network-spec.ts';
import { plainLabels, withLabelOptions } from '../../overlay/networks/option-labels.ts';
import { requestLabels } from '../../overlay/networks/options.ts';
import { inFileTerms } from '../cluster-file/file-terms.ts';
import { ipamSchema, networkSchema, poolSchema } from './network-definition.ts';
import type { ComposeNetwork } from './network-definition.ts';
import { isOwnDriver } from './networks.ts';
import type { ProjectNetwork } from './networks.ts';

/** The daemon checks the limits of its host when it creates the network. */
const NO_LIMITS = { largestMtu: () => Infinity, hasKeyring: true };
const FAMILY_KEYS = { 4: 'enable_ipv4', 6: 'enable_ipv6' } as const;
/** Docker also takes these keys as options of any driver. */
const familyOption = (family: 4 | 6): string => `com.docker.network.${FAMILY_KEYS[family]}`;

export interface NetworkSettings {
  /** The settings that are not among the problems. */
  readonly spec: NetworkSpec;
  /** Whether the file turns an address family on or off. */
  readonly families: Readonly<Record<4 | 6, boolean | undefined>>;
  /** Each names a setting that a network of the cluster cannot have, and the fix. */
  readonly problems: readonly string[];
}

export function settingsOf(network: ProjectNetwork): NetworkSettings {
  const { name, definition } = network;
  const problems = [...unknownKeys(definition), ...ipamProblems(network), ...labelProblems(definition)];
  const families = { 4: familyOf(definition, 4, problems), 6: familyOf(definition, 6, problems) };
  const options = optionsOf(network, problems);
  const addresses = addressesOf(definition, families, problems);

  const spec = attempt(problems, () => {
    const { vni, mtu, encrypted } = options;
    const labels = { ...plainLabels(Object.fromEntries(definition.labels)), ...requestLabels(options) };
    const internal = definition.internal || undefined;
    const request = specOf({ name, ...addresses, vni, mtu, encrypted, internal, labels });
    checkSpec(request, NO_LIMITS);
    return request;
  });
  return { spec: spec ?? { name }, families, problems: [...new Set(problems)] };
}

/** The cluster's network, or else the one that the file asks for. */
export function effectiveSpec(
  network: ProjectNetwork,
  existing: ReadonlyMap<string, NetworkSpec>,
): NetworkSpec {
  return existing.get(network.name) ?? settingsOf(network).spec;
}

/** Returns undefined, and adds a problem, if `read` throws OverlaydError. */
function attempt<T>(problems: string[], read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (!(error instanceof OverlaydError)) throw error;
    problems.push(inComposeTerms(sentence(error)));
    return undefined;
  }
}

/** The driver's messages name the flags of Docker. */
function inComposeTerms(text: string): string {
  return inFileTerms(
    text
      .replaceAll(/--opt ([a-z-]+)=([\w@-]+)/g, '"$1: $2" in driver_opts')
      .replaceAll(/unknown --opt (\S+?)(?=\.? )/g, 'unknown option "$1" in driver_opts')
      .replaceAll(/ -p ([\d.]+:[\d:]+)/g, ' "ports: [$1]"'),
  );
}

function unknownKeys(definition: ComposeNetwork): string[] {
  const unknown = (path: string, object: object, { shape }: { readonly shape: object }): string[] =>
    Object.keys(object)
      .filter((key) => !Object.hasOwn(shape, key) && !key.startsWith('x-'))
      .map((key) => `overlayd does not know the key ${path}${key}. Remove it, or upgrade overlayd.`);
  return [
    ...unknown('', definition, networkSchema),
    ...unknown('ipam.', definition.ipam, ipamSchema),
    ...definition.ipam.config.flatMap((pool) => unknown('ipam.config.', pool, poolSchema)),
  ];
}

function ipamProblems(network: ProjectNetwork): string[] {
  const { driver, options, config } = network.definition.ipam;
  const problems: string[] = [];
  if (driver !== 'default' && !isOwnDriver(driver))
    problems.push(
      `ipam.driver ${driver} would have no effect, because overlayd assigns the addresses. Remove it.`,
    );
  for (const [key, value] of options) {
    if (key !== 'name' || isOtherName(value, network))
      problems.push(`${key} in ipam.options would have no effect. Remove it.`);
  }

  for (const { subnet = '', ip_range: range, aux_addresses: reserved } of config) {
    if (range !== undefined && canonicalSubnet(range) !== canonicalSubnet(subnet)) {
      problems.push(
        `ip_range ${range} would have no effect, because overlayd divides the whole subnet among the hosts. Remove it.`,
      );
    }
    if (reserved.size > 0) {
      problems.push(
        'aux_addresses would not be reserved. Remove them, or let Compose create the network, with "driver: overlayd" in the network and in its ipam.',
      );
    }
  }
  return problems;
}

/** The labels must survive the printed command, with its `--label KEY=VALUE`. */
function labelProblems({ labels }: ComposeNetwork): string[] {
  return [...labels]
    .filter(([key, value]) => key.includes('=') || printable(key + value) !== key + value)
    .map(([key]) => `the label ${key} has a control character, or "=" in its key. Remove that character.`);
}

/** A network with overlayd's driver gets here only through --network, which replaces all its names. */
function isOtherName(given: string, { name, definition }: ProjectNetwork): boolean {
  return given !== name && !isOwnDriver(definition.driver);
}

function familyOf(definition: ComposeNetwork, family: 4 | 6, problems: string[]): boolean | undefined {
  const option = familyOption(family);
  const text = definition.driver_opts.get(option);
  if (text !== undefined && truthOf(text) === undefined)
    problems.push(`${option} in driver_opts must be true or false, not "${text}".`);
  return definition[FAMILY_KEYS[family]] ?? (text === undefined ? undefined : truthOf(text));
}

/** Reads each option and label by itself, so that one run reports all problems. */
function optionsOf(network: ProjectNetwork, problems: string[]): NetworkOptions {
  const { driver_opts: all, labels } = network.definition;
  const given = [...all].filter(([key]) => key !== familyOption(4) && key !== familyOption(6));
  const isForeign = (key: string, value: string): boolean =>
    unmetOptions({ [key]: value }, {}, undefined).length > 0;

  let options: NetworkOptions = {};
  for (const [key, value] of given)
    if (!isForeign(key, value))
      Object.assign(
        options,
        attempt(problems, () => readOptions({ [key]: value })),
      );
  for (const [key, value] of labels) {
    const before = options;
    options = attempt(problems, () => withLabelOptions(before, { [key]: value })) ?? before;
  }

  // Docker creates the network without these options, so it does not apply its own ones either.
  for (const { text, cause, instead } of unmetOptions(Object.fromEntries(given), options, undefined))
    problems.push(
      `${text} in driver_opts would have no effect, because ${cause}. Remove it. ${inComposeTerms(instead)}`,
    );
  if (options.name !== undefined && isOtherName(options.name, network))
    problems.push(
      `the option name=${options.name} would have no effect. Give the network the key "name" instead.`,
    );
  return options;
}

const canonicalSubnet = (text: string): string => canonicalCidr(text) ?? text;

/** Docker does not use the pools of a family that is turned off. */
function addressesOf(
  { ipam }: ComposeNetwork,
  families: NetworkSettings['families'],
  problems: string[],
): { subnets: string[]; gateways: string[] } {
  const pools = ([4, 6] as const).flatMap((family) => {
    if (families[family] === false) return [];
    const own = ipam.config.filter(
      ({ subnet, gateway }) => (subnet ?? gateway)?.includes(':') === (family === 6),
    );
    if (own.length > 1)
      problems.push(
        `ipam.config has ${own.length} IPv${family} subnets, but a network of overlayd has at most one. Remove the others.`,
      );
    return own.slice(0, 1);
  });

  if (families[4] === false && families[6] !== true && pools.length === 0)
    problems.push('enable_ipv4 is false, so containers would get no address. Add "enable_ipv6: true".');
  return {
    subnets: pools.flatMap(({ subnet }) => (subnet === undefined ? [] : canonicalSubnet(subnet))),
    gateways: pools.flatMap(({ gateway }) =>
      gateway === undefined ? [] : (canonicalIp(gateway) ?? gateway),
    ),
  };
}
