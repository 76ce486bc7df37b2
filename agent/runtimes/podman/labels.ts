/**
 * Refuses and reports the labels of Podman's containers. They do not apply, because overlayd cannot read them
 * with every version and storage of Podman. caller-facts.ts has the exceptions.
 */
import { POLICY_LABELS, POLICY_LISTS } from '../../../proto/policy/rules.ts';
import { SAME_HOST } from '../../../proto/services/preference.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { ourKeys, severityOf } from '../../overlay/endpoints/label-keys.ts';
import {
  COMPOSE_PROJECT,
  ENDPOINT_LABEL,
  PREFER_LABEL,
  SERVICE_LABEL,
  isOneOff,
} from '../../overlay/endpoints/service-role.ts';
import type { OverlaydError } from '../../platform/base/errors.ts';
import type { AttachRequest, Attachment } from '../attachments/schemas.ts';
import { isRunning, nameOf } from '../engine-api/label-report.ts';
import type { LabelledContainer } from '../engine-api/schemas.ts';
import { ignoredSetting } from '../starts/refusals.ts';

/** The field of an attachment that has the option for each label. */
const FIELDS = new Map<string, 'allow' | 'allowOut' | 'groups' | 'service' | 'prefer'>([
  ...POLICY_LISTS.map((list) => [POLICY_LABELS[list], list] as const),
  [SERVICE_LABEL, 'service'],
  [PREFER_LABEL, 'prefer'],
]);
const REMOVAL = 'Recreate the container without the label.';
/** How a fix shows the value of each option that is not a list. */
const VALUES = new Map([
  [SERVICE_LABEL, 'NAME'],
  [PREFER_LABEL, SAME_HOST],
]);

/** The refusal of a label with a protection that no option of this request replaces. */
export function ignoredProtection(
  labels: Readonly<Record<string, string>>,
  request: AttachRequest,
): OverlaydError | undefined {
  const label = ourKeys(labels).find((key) => {
    const field = FIELDS.get(key);
    return severityOf([key]) === 'error' && (field === undefined || request[field] === undefined);
  });
  if (label === undefined) return undefined;

  const what = `the label ${label} of container "${request.name}" would be ignored, because Podman passes no labels to its plugins`;
  return ignoredSetting(what, FIELDS.has(label) ? optionFix(label, request.network) : REMOVAL);
}

function optionOf(label: string): string {
  return `${label.replace('overlayd.', '')}=${VALUES.get(label) ?? 'A+B'}`;
}

function optionFix(label: string, network: string): string {
  return `Recreate the container with the label as an option, as in "podman run --network ${network}:${optionOf(label)}".`;
}

/** Skips a label that an option replaces, and a container that has ended, because its options are unknown. */
export function podmanLabelFindings(
  containers: readonly LabelledContainer[],
  attachments: readonly Attachment[],
): Finding[] {
  return containers.filter(isRunning).flatMap((container) =>
    ourKeys(container.Labels).flatMap((label): Finding | [] => {
      if ([SERVICE_LABEL, PREFER_LABEL].includes(label) && isOneOff(container.Labels)) return [];
      const own = attachments.filter((attachment) => attachment.container === container.Id);
      if (label === ENDPOINT_LABEL && own.some(({ wantsVip }) => wantsVip)) return [];
      const field = FIELDS.get(label);
      const lacking = own.find((attachment) => field === undefined || attachment[field] === undefined);
      if (own.length > 0 && lacking === undefined) return [];
      const fix = lacking
        ? optionFix(label, lacking.network)
        : `Remove the label. Give the option ${optionOf(label)} to an overlayd network of the container, or of the pod or container whose network it shares.`;
      return {
        check: 'labels',
        severity: severityOf([label]),
        what: `the label ${label} of container "${nameOf(container)}" is ignored${lacking ? ` on network "${lacking.network}"` : ''}, because Podman passes no labels to its plugins`,
        cure: field ? fix : REMOVAL,
      };
    }),
  );
}

/** An image that Compose has built has the project's label too, but no number and no mark of `run`. */
export function composeProjectOf(labels: Readonly<Record<string, string>>): string | undefined {
  return 'com.docker.compose.container-number' in labels || isOneOff(labels)
    ? labels[COMPOSE_PROJECT]
    : undefined;
}
