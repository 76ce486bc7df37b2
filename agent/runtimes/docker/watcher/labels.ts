/**
 * Decides which overlayd labels of a container apply, and describes those that do not.
 *
 * Docker merges the labels of an image into those of its containers. Only the operator may put a container
 * into a service or change how a service is balanced, so every `overlayd.*` label that the image has with the
 * same value is ignored. Docker does not show whether the operator repeated such a label. The operator opts
 * in with a label of its own, which is subject to the same rule, so an image cannot opt itself in.
 *
 * Ignoring a list of rules would open the container. An image's `overlayd.allow` therefore counts as empty,
 * and its `overlayd.allow-out`, which can only restrict, applies unless a stored list replaces it.
 */
import type { EndpointPolicy } from '../../../../proto/policy/declared.ts';
import { POLICY_LABELS, TEXT_MAX, quote } from '../../../../proto/policy/rules.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { nearest } from '../../../platform/config/nearest.ts';
import type { LabelledContainer } from '../../engine-api/schemas.ts';
import type { Details } from './container-file.ts';
import { CONTAINER_LABELS, OPT_IN, ourKeys } from '../../../overlay/endpoints/label-keys.ts';
import {
  COMPOSE_PROJECT,
  ONE_OFF_LABEL,
  labelProblems,
  labelledService,
} from '../../../overlay/endpoints/service-role.ts';

export type Labels = Readonly<Record<string, string>>;
export type SortedLabels = Pick<Details, 'labels' | 'imageLabels' | 'isImageGone'>;

/** A key in the wrong case is kept, so that it is reported as misspelt. */
const PREFIX = /^\s*overlayd\./i;
const TRUST = 'trust';
export const COMPOSE_SERVICE = 'com.docker.compose.service';
/**
 * Compose gives these labels to containers, and not to the images that it builds. A container of `run` has
 * only the second under Compose 1.
 */
const COMPOSE_MARKS = ['com.docker.compose.config-hash', 'com.docker.compose.slug'];
const COMPOSE_IMAGE = 'com.docker.compose.image';
const IMAGE_GONE = 'its image no longer exists, so overlayd cannot tell whether the image has set';
const RECREATE = 'Recreate the container, for example with "docker compose up -d --force-recreate".';
const POLICY_KEYS: readonly string[] = Object.values(POLICY_LABELS);
const KEY_MAX_CHARS = 64;

const isOurs = (key: string): boolean => PREFIX.test(key) || key === COMPOSE_SERVICE;

export function hasOurLabels(all: Labels): boolean {
  return Object.keys(all).some(isOurs);
}

/** The keys of the container's labels that apply. */
export function ownKeys(all: Labels, ofImage: Labels): string[] {
  const isTrusted = all[OPT_IN] === TRUST && ofImage[OPT_IN] !== TRUST;
  const applies = (key: string): boolean =>
    key === COMPOSE_SERVICE
      ? COMPOSE_MARKS.some((mark) => all[mark] !== ofImage[mark])
      : isTrusted || ofImage[key] !== all[key];
  return Object.keys(all).filter((key) => isOurs(key) && applies(key));
}

/** Compose sets its other labels together with the service, so they count only if the service does. */
export function sortLabels(all: Labels, own: readonly string[]): SortedLabels {
  const ours = Object.entries(all).filter(([key]) => isOurs(key));
  const composed = own.includes(COMPOSE_SERVICE) ? [COMPOSE_PROJECT, ONE_OFF_LABEL] : [];
  return {
    labels: {
      ...Object.fromEntries(ours.filter(([key]) => own.includes(key))),
      ...Object.fromEntries(Object.entries(all).filter(([key]) => composed.includes(key))),
    },
    imageLabels: Object.fromEntries(ours.filter(([key]) => !own.includes(key))),
  };
}

/**
 * Any label may have come from an image that is gone, except the service of a container that Compose has
 * created. Compose proves that with the digest of the image, which the image itself cannot contain.
 */
export function sortWithoutImage(container: LabelledContainer): SortedLabels {
  const { Labels: all, ImageID, ImageManifestDescriptor } = container;
  const digest = all[COMPOSE_IMAGE];
  const isComposed = Boolean(digest) && [ImageID, ImageManifestDescriptor?.digest].includes(digest);
  return { ...sortLabels(all, isComposed ? [COMPOSE_SERVICE] : []), isImageGone: true };
}

/**
 * The policy of a container, without its name. A list that is too long is cut, and is then still too long to
 * parse.
 */
export function policyOfLabels({ labels, imageLabels, isImageGone = false }: SortedLabels): EndpointPolicy {
  const { allow, allowOut, groups } = POLICY_LABELS;
  const cut = (text: string | undefined): string | undefined => text?.slice(0, TEXT_MAX + 1);
  const { [COMPOSE_SERVICE]: compose, [COMPOSE_PROJECT]: project } = labels;
  return {
    names: { compose, ...(project !== undefined && { project }), service: labelledService(labels) },
    allow: cut(labels[allow]) ?? (allow in imageLabels ? '' : undefined),
    allowOut: cut(labels[allowOut] ?? imageLabels[allowOut]),
    ...((allowOut in labels || allowOut in imageLabels) && { isEgressOfImage: !(allowOut in labels) }),
    groups: cut(labels[groups]),
    pending: Object.keys(isImageGone ? imageLabels : labels)
      .map(misspelling)
      .find(Boolean),
  };
}

/**
 * A misspelt key closes the container, as a misspelt rule does. Otherwise the container would run without its
 * rules.
 */
function misspelling(key: string): string | undefined {
  if (POLICY_KEYS.includes(key) || !PREFIX.test(key) || key.length > KEY_MAX_CHARS) return undefined;
  const lists = POLICY_KEYS.map((each) => each.replace(PREFIX, ''));
  const list = key.replace(PREFIX, '').trim();
  const meant = nearest(list, lists) ?? lists.findLast((each) => list.startsWith(each));
  return meant && `its label ${quote(key)} is unknown (did you mean "overlayd.${meant}"?)`;
}

export interface IgnoredLabel {
  readonly problem: string;
  readonly fix: string;
}

/** The container's own keys that overlayd does not know. A misspelt list is left to network policy. */
export function unknownKeys(all: Labels, { imageLabels, isImageGone = false }: SortedLabels): string[] {
  const own = ourKeys(all).filter((key) => isImageGone || !(key in imageLabels));
  return own.filter((key) => !CONTAINER_LABELS.includes(key) && !misspelling(key));
}

export function invalidLabels(labels: Labels): IgnoredLabel[] {
  const invalid = labelProblems(labels).map((problem) => ({
    problem,
    fix: 'Recreate the container with a valid label.',
  }));
  const { [OPT_IN]: optIn = TRUST } = labels;
  if (optIn !== TRUST) {
    const problem = `${OPT_IN}=${JSON.stringify(optIn)} has an unknown value`;
    invalid.push({
      problem,
      fix: `Recreate the container with the label "${OPT_IN}=${TRUST}", or without the label.`,
    });
  }
  return invalid;
}

export function ignoredLabels({ labels, imageLabels, isImageGone = false }: SortedLabels): IgnoredLabel[] {
  const invalid = invalidLabels(labels);
  const inherited = Object.entries(imageLabels)
    .filter(([key]) => key !== POLICY_LABELS.allowOut && key !== COMPOSE_SERVICE)
    .map(([key, value]) => `${key}=${JSON.stringify(value)}`);
  const effect =
    POLICY_LABELS.allow in imageLabels ? `, and an image's ${POLICY_LABELS.allow} allows nothing` : '';
  if (inherited.length === 0) return invalid;
  if (isImageGone) {
    const closed = POLICY_LABELS.allow in imageLabels ? `, and ${POLICY_LABELS.allow} allows nothing` : '';
    return [...invalid, { problem: `${IMAGE_GONE} ${inherited.join(', ')}${closed}`, fix: RECREATE }];
  }
  const fix =
    imageLabels[OPT_IN] === TRUST
      ? "An image cannot declare itself trusted. Remove the labels from the image, or use Docker's --network-alias."
      : `To apply the labels of this image, recreate the container with the label "${OPT_IN}=${TRUST}".`;
  return [...invalid, { problem: `its image sets ${inherited.join(', ')}${effect}`, fix }];
}

/** Describes the labels of the image that matter only on a network with a policy mode. */
export function imagePolicyFindings(
  container: string,
  { imageLabels, isImageGone = false }: SortedLabels,
): Finding[] {
  const { [POLICY_LABELS.allowOut]: allowOut, [COMPOSE_SERVICE]: service } = imageLabels;
  const findings: Finding[] = [];
  if (allowOut !== undefined && !isImageGone) {
    findings.push({
      check: 'labels',
      severity: 'info',
      what: `the egress of container "${container}" is limited by its image, which sets ${POLICY_LABELS.allowOut}=${quote(allowOut)}`,
      cure: `For other rules, recreate the container with its own label ${POLICY_LABELS.allowOut}.`,
    });
  }
  if (service !== undefined && isImageGone) {
    findings.push({
      check: 'labels',
      severity: 'warn',
      what: `rules for ${quote(service)} do not match container "${container}": ${IMAGE_GONE} ${COMPOSE_SERVICE}`,
      cure: RECREATE,
    });
  } else if (service !== undefined) {
    findings.push({
      check: 'labels',
      severity: 'info',
      what: `rules for ${quote(service)} do not match container "${container}", because Compose did not set its label ${COMPOSE_SERVICE}`,
      cure: `If they should, start the container with Compose, or give it that name in the label ${POLICY_LABELS.groups}.`,
    });
  }
  return findings;
}

export function labelFinding(container: string, { problem, fix }: IgnoredLabel): Finding {
  const what = `a label of container "${container}" is ignored: ${problem}`;
  return { check: 'labels', severity: 'warn', what, cure: fix };
}
