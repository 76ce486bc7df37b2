/** Runs `networks create`. Its flag `--allow-out` also stores an enforcing policy mode and the entry `*`. */
import { OverlaydError } from '../platform/base/errors.ts';
import type { NetworkDefinitions } from '../overlay/networks/definitions/definitions.ts';
import type { NetworkSpec } from '../overlay/networks/interface.ts';
import type { LocalNetworks } from '../overlay/networks/local/local-networks.ts';
import { NETWORK_OPTIONS, optionOf, requestLabels } from '../overlay/networks/options.ts';
import { modeForList } from '../inspect/flows/outbound-list.ts';
import type { PendingList, RuleCommands } from './rule-commands.ts';

export interface CreationParts {
  readonly definitions: NetworkDefinitions;
  readonly local: Pick<LocalNetworks, 'create'>;
  readonly ruleCommands: Pick<RuleCommands, 'prepareList'>;
}

interface CreationOutcome {
  readonly id: string;
  readonly changed: boolean;
  readonly warnings: readonly string[];
}

/** Rejects with OverlaydError. */
export async function runCreate(
  { definitions, local, ruleCommands }: CreationParts,
  spec: NetworkSpec,
  allowOut: readonly string[] | undefined,
): Promise<CreationOutcome> {
  definitions.refresh();
  const isNew = definitions.find(spec.name) === undefined;
  const list = allowOut && ruleCommands.prepareList(spec.name, allowOut);
  const request = list === undefined ? spec : withModeForList(definitions, spec, list, isNew);

  // The list is stored first, so the network is never open, not even after a crash.
  const { id } = await local.create(request, list?.store);

  const confirmed = isNew ? await list?.confirm() : undefined;
  return { id, changed: isNew, warnings: confirmed?.warnings ?? [] };
}

/** Throws OverlaydError if the network exists without this list. */
function withModeForList(
  definitions: NetworkDefinitions,
  spec: NetworkSpec,
  list: PendingList,
  isNew: boolean,
): NetworkSpec {
  const { name, labels = {} } = spec;
  if (isNew) definitions.role.checkAdministrator(`create network "${name}"`);

  const wanted = NETWORK_OPTIONS.policy.label in labels ? optionOf(spec, 'policy') : undefined;
  const policy = modeForList(wanted, definitions.modeFor(spec));
  if (!isNew && (list.isChange || policy !== wanted)) {
    throw new OverlaydError(
      'OVL_NETWORK_EXISTS',
      `network "${name}" already exists, and does not enforce this outbound list`,
      {
        hint: `Give the list to "overlayd networks update ${name} --allow-out RULES", or choose another name.`,
      },
    );
  }

  return { ...spec, labels: { ...labels, ...requestLabels({ policy }) } };
}
