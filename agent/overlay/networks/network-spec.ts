/** Validates the definition of a new network, and compares it with an existing one. */
import { withoutLabels } from '../../../proto/networks/change-times.ts';
import { cidrContains, isReservedIn } from '../../../proto/prefix.ts';
import { LABELS_MAX, LABEL_BYTES_MAX, labelsFit } from '../../../proto/state/values/network.ts';
import { ipFamily } from '../../platform/config/address.ts';
import { networkCreateSchema } from '../../platform/config/schema.ts';
import type { NetworkCreate } from '../../platform/config/schema.ts';
import { IPV6_MTU_MIN } from '../../platform/config/underlay.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { setting } from '../../platform/base/setting.ts';
import { checkHostGateway } from './host-gateway.ts';
import type { NetworkDefinition, NetworkSpec } from './interface.ts';
import { matchesMtu } from './network-mtu.ts';
import { plainLabels, withLabelOptions } from './option-labels.ts';
import {
  DEFAULT_WORD,
  NETWORK_OPTIONS,
  OPTION_KEYS,
  encryptCommand,
  isSet,
  namedKeys,
  optionOf,
  optionText,
  optionsOf,
  refuseUnguardedPolicy,
  requestLabels,
} from './options.ts';
import type { OptionKey } from './options.ts';

export interface SpecLimits {
  /** The largest MTU of a network that fits this host's underlay, in bytes. */
  readonly largestMtu: (encrypted: boolean) => number;
  readonly hasKeyring: boolean;
}

/**
 * Splits a list of subnets or gateways by family, and applies the labels that are options. Throws
 * OverlaydError.
 */
export function specOf({ subnets = [], gateways = [], ...request }: NetworkCreate): NetworkSpec {
  const options = withLabelOptions(request, request.labels ?? {});
  // An option's own label outranks its alias.
  const overruled = OPTION_KEYS.flatMap(
    (key) => (options[key] === false && NETWORK_OPTIONS[key].alias) || [],
  );
  const labels = request.labels && {
    ...withoutLabels(plainLabels(request.labels), overruled),
    ...requestLabels(options),
  };
  const rest = { ...request, vni: options.vni, mtu: options.mtu, encrypted: options.encrypted, labels };

  const [subnet, subnet6] = byFamily('subnet', subnets);
  const [gateway, gateway6] = byFamily('gateway', gateways);
  checkHostGateway(rest.name, optionsOf(rest), rest.internal ?? false);

  const given = { ...rest, subnet, subnet6, gateway, gateway6 };
  return Object.fromEntries(
    Object.entries(given).filter(([, value]) => value !== undefined),
  ) as unknown as NetworkSpec;
}

function byFamily(what: string, texts: readonly string[]): [string | undefined, string | undefined] {
  const ipv4 = texts.filter((text) => !text.includes(':'));
  const ipv6 = texts.filter((text) => text.includes(':'));
  if (ipv4.length > 1 || ipv6.length > 1) {
    throw invalid(
      `a network has at most one IPv4 and one IPv6 ${what}, but two of one family were specified`,
    );
  }
  return [ipv4[0], ipv6[0]];
}

/** Throws OverlaydError with exit code 2 if the definition is invalid in itself. */
export function checkSpec(spec: NetworkSpec, limits: SpecLimits): void {
  checkForm(spec);
  refuseUnguardedPolicy(spec.name, spec);
  checkGateway(spec.gateway, spec.subnet, 4);
  checkGateway(spec.gateway6, spec.subnet6, 6);

  const { encrypted = false, mtu, labels = {} } = spec;
  if (encrypted && !limits.hasKeyring) {
    throw new OverlaydError(
      'OVL_KEYRING_MISSING',
      `network "${spec.name}" cannot be encrypted: this host has no keyring`,
      {
        hint: `Close the cluster with "overlayd init --adopt", set ${setting('keyring')} on all hosts, or give the network the option encrypted=false.`,
        exitCode: 2,
      },
    );
  }

  // An MTU that only encryption makes too large is lowered.
  const largest = limits.largestMtu(false);
  if (mtu !== undefined && mtu > largest) {
    throw invalid(`mtu ${mtu} does not fit the underlay of this host; the maximum is ${largest}`);
  }

  const effective = Math.min(mtu ?? largest, limits.largestMtu(encrypted));
  if (spec.subnet6 !== undefined && effective < IPV6_MTU_MIN) {
    throw invalid(`mtu ${effective} is too small for IPv6; the minimum is ${IPV6_MTU_MIN}`);
  }

  if (!labelsFit(labels)) {
    throw invalid(`a network has at most ${LABELS_MAX} labels, with ${LABEL_BYTES_MAX} bytes in total`);
  }
}

/** Values from Docker have not been validated by the API's schema. */
function checkForm({ name, vni, mtu, labels, ...rest }: NetworkSpec): void {
  const subnets = [rest.subnet, rest.subnet6].filter((text) => text !== undefined);
  const gateways = [rest.gateway, rest.gateway6].filter((text) => text !== undefined);
  const given = { name, vni, mtu, labels, subnets, gateways };
  const result = networkCreateSchema.safeParse(given);
  if (result.success) return;

  const messages = result.error.issues.map(({ path: [key], message }) => `${String(key)}: ${message}`);
  throw invalid(messages.join('; '));
}

function checkGateway(gateway: string | undefined, subnet: string | undefined, family: 4 | 6): void {
  if (gateway === undefined) return;
  if (subnet === undefined) {
    throw invalid(`gateway ${gateway} needs an IPv${family} subnet: specify one with --subnet`);
  }
  if (ipFamily(gateway) !== family || !cidrContains(subnet, gateway)) {
    throw invalid(`gateway ${gateway} is not in subnet ${subnet}`);
  }
  if (isReservedIn(subnet, gateway)) {
    throw invalid(`gateway ${gateway} is the network or broadcast address of ${subnet}`);
  }
}

function invalid(message: string): OverlaydError {
  return new OverlaydError('OVL_NETWORK_INVALID', message, { exitCode: 2 });
}

/** Describes each difference from the request; empty if the network matches. */
export function differences(spec: NetworkSpec, network: NetworkDefinition): string[] {
  const found: string[] = [];
  const keys = ['subnet', 'subnet6', 'gateway', 'gateway6', 'vni', 'mtu', 'encrypted', 'internal'] as const;
  for (const key of keys) {
    const wanted = spec[key];
    if (wanted === undefined) continue;

    const isEqual = key === 'mtu' ? matchesMtu(Number(wanted), network) : wanted === network[key];
    if (!isEqual) {
      found.push(`${key} is ${network[key] ?? 'not set'}, not ${wanted}`);
    }
  }

  for (const key of differentOptions(spec, network)) {
    const [actual, wanted] = [network, spec].map((each) => optionOf(each, key) ?? DEFAULT_WORD);
    found.push(`option ${NETWORK_OPTIONS[key].name} is ${actual}, not ${wanted}`);
  }

  const optionLabels = OPTION_KEYS.map((key) => NETWORK_OPTIONS[key].label);
  for (const [key, wanted] of Object.entries(withoutLabels(spec.labels ?? {}, optionLabels))) {
    const actual = Object.hasOwn(network.labels, key) ? network.labels[key] : undefined;
    if (actual !== wanted) found.push(`label ${key} is ${actual ?? 'not set'}, not ${wanted}`);
  }

  return found;
}

function differentOptions(spec: NetworkSpec, network: NetworkDefinition): OptionKey[] {
  return namedKeys(spec).filter((key) => optionOf(spec, key) !== optionOf(network, key));
}

/** Throws OverlaydError if the existing network differs from the request. */
export function refuseDifferent(spec: NetworkSpec, network: NetworkDefinition): void {
  const different = differences(spec, network);
  if (different.length === 0) return;

  const hints = ['Use it as it is, remove it first, or choose another name.'];
  if (spec.encrypted && !network.encrypted) hints.push(`${encryptCommand(spec.name)} encrypts it.`);
  const flags = differentOptions(spec, network)
    .filter((key) => NETWORK_OPTIONS[key].letter !== undefined)
    .map((key) => `--opt ${optionText(key, optionOf(spec, key))}`);
  if (flags.length > 0) hints.push(`"overlayd networks update ${spec.name} ${flags.join(' ')}" changes it.`);

  const message = `network "${spec.name}" already exists, and its ${different.join('; its ')}`;
  throw new OverlaydError('OVL_NETWORK_EXISTS', message, { hint: hints.join(' ') });
}

/**
 * The request without the named defaults that only an existing network is compared with. Those of inherited
 * options stay, because they decide what a new network gets.
 */
export function withoutComparedDefaults(spec: NetworkSpec): NetworkSpec {
  const defaults = namedKeys(spec)
    .filter((key) => NETWORK_OPTIONS[key].protection === undefined && !isSet(key, optionOf(spec, key)))
    .map((key) => NETWORK_OPTIONS[key].label);
  return defaults.length === 0 ? spec : { ...spec, labels: withoutLabels(spec.labels ?? {}, defaults) };
}
