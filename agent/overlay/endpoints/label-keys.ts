/** Recognises and reports the keys of labels and options that are meant for overlayd, even if misspelt. */
import { INHERITED_OPTIONS, STORED_OPTIONS } from '../../../proto/networks/options.ts';
import { POLICY_LABELS, quote } from '../../../proto/policy/rules.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import { nearest } from '../../platform/config/nearest.ts';
import { ENDPOINT_LABEL, PREFER_LABEL, SERVICE_LABEL } from './service-role.ts';

/** The label with which a container trusts the labels of its image. */
export const OPT_IN = 'overlayd.image-labels';
/** The labels that apply to a Docker container. */
export const CONTAINER_LABELS: readonly string[] = [
  ...Object.values(POLICY_LABELS),
  SERVICE_LABEL,
  ENDPOINT_LABEL,
  PREFER_LABEL,
  OPT_IN,
];

/** Other programs may use a similar prefix, so it counts only before the name of a list of rules. */
const OUR_KEY = /^\s*(overlayd\.|overl\w*[._:/-]allow([_-]out)?\s*$)/i;
const PREFIX = /^\s*overl[a-z]*[._:/-]/i;
const PROTECTIONS = [
  'allow',
  'allow-out',
  'encrypted',
  ...INHERITED_OPTIONS.map((key) => STORED_OPTIONS[key].name),
];

export function ourKeys(labels: Readonly<Record<string, unknown>>): string[] {
  return Object.keys(labels).filter((key) => OUR_KEY.test(key));
}

/** A protection without effect is an error. */
export function severityOf(keys: readonly string[]): 'error' | 'warn' {
  const names = keys.map((key) => key.replace(PREFIX, ''));
  const hasProtection = names.some((name) => /^allow/i.test(name) || nearest(name, PROTECTIONS));
  return hasProtection ? 'error' : 'warn';
}

/** Lists the keys after `what`, unless there are none. */
export function ignoredKeysFinding(
  keys: readonly string[],
  what: string,
  cure: string,
  check: Finding['check'] = 'labels',
): Finding[] {
  if (keys.length === 0) return [];
  return [{ check, severity: severityOf(keys), what: `${what}: ${listed(keys.map(quote))}`, cure }];
}
