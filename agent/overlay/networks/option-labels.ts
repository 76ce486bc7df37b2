/**
 * Reads network options from labels such as `overlayd.policy=deny`. Podman's Docker API passes a network's
 * labels to the plugin, but drops its options. An unknown label with this prefix is an error, so that a typo
 * is not ignored.
 */
import { withoutLabels } from '../../../proto/networks/change-times.ts';
import { DOCKER_LABEL } from '../../../proto/networks/docker-successors.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { didYouMean } from '../../platform/config/nearest.ts';
import { OPTION_NAMES, readOptions } from './given-options.ts';
import type { NetworkOptions } from './given-options.ts';
import { RESERVED_GATEWAY_LABEL } from './host-gateway.ts';
import { NETWORK_OPTIONS, OPTION_KEYS } from './options.ts';
import type { Labels } from './options.ts';

const PREFIX = 'overlayd.';
const OPTION_LABELS = OPTION_NAMES.map((name) => PREFIX + name);
/** overlayd sets these itself. */
const OWN_LABELS: ReadonlySet<string> = new Set(['overlayd.managed', DOCKER_LABEL, RESERVED_GATEWAY_LABEL]);

/** Adds the options among the labels to those that were given as options. Throws OverlaydError. */
export function withLabelOptions<T extends object>(options: T, labels: Labels): T & NetworkOptions {
  const merged: Record<string, unknown> = { ...(options as object) };
  for (const [label, text] of Object.entries(labels)) {
    if (!label.startsWith(PREFIX) || OWN_LABELS.has(label)) continue;
    if (!isKnownLabel(label))
      throw invalid(
        `unknown label ${label}${didYouMean(label, OPTION_LABELS)}`,
        `Valid labels: ${OPTION_LABELS.join(', ')}.`,
      );
    for (const [key, value] of Object.entries(readLabel(label, text))) {
      if ((merged[key] ?? value) !== value)
        throw invalid(
          `label ${label}=${text} contradicts another setting of the network`,
          'Remove one of the two.',
        );
      merged[key] = value;
    }
  }
  return merged as T & NetworkOptions;
}

/** The labels that are not options. */
export function plainLabels(labels: Labels): Labels {
  return Object.fromEntries(Object.entries(labels).filter(([label]) => !OPTION_LABELS.includes(label)));
}

/** Like `plainLabels`, but also without the other names of options. */
export function userLabels(labels: Labels): Labels {
  const aliases = OPTION_KEYS.flatMap((key) => NETWORK_OPTIONS[key].alias ?? []);
  return withoutLabels(plainLabels(labels), aliases);
}

/** False for a label with overlayd's prefix that a request for a network must not have. */
export function isKnownLabel(label: string): boolean {
  return !label.startsWith(PREFIX) || OWN_LABELS.has(label) || OPTION_LABELS.includes(label);
}

function readLabel(label: string, text: string): NetworkOptions {
  try {
    return readOptions({ [label.slice(PREFIX.length)]: text });
  } catch (error) {
    if (!(error instanceof OverlaydError)) throw error;
    throw invalid(
      `label ${label} is invalid: ${error.message}`,
      'A label takes the same values as the option.',
    );
  }
}

function invalid(message: string, hint: string): OverlaydError {
  return new OverlaydError('OVL_NETWORK_LABEL', message, { hint, exitCode: 2 });
}
