/**
 * `--allow-out` of `networks create` and `update`: an enforcing policy mode, and the outbound list of the
 * stored entry `*`. Both are checked before either is stored.
 */
import { isEnforcing } from '../../../../proto/policy/compile.ts';
import type { PolicyMode } from '../../../../proto/policy/declared.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { NetworkDefinitions } from '../definitions/definitions.ts';
import type { NetworkSpec } from '../interface.ts';
import { NETWORK_OPTIONS, optionOf } from '../options.ts';

/** The part of the stored rules that these commands need. `network` is a name. */
export interface OutboundLists {
  listOf(network: string): string[] | undefined;
  /** The network need not exist yet. Rejects with OverlaydError if the list cannot be stored. */
  prepareList(network: string, rules: readonly string[]): Promise<PendingList>;
}

export interface PendingList {
  readonly isChange: boolean;
  /** Throws OverlaydError, and then changes nothing. */
  store(): void;
  /** Call when the network has its mode. Waits until the hosts have applied the list. */
  confirm(): Promise<{ readonly unconfirmed: readonly string[]; readonly warnings: readonly string[] }>;
}

/**
 * The mode to store with a list, or undefined if the present one stays. `wanted` is the mode that the
 * request names. Throws OverlaydError.
 */
export function modeForList(wanted: PolicyMode | undefined, present: PolicyMode): PolicyMode | undefined {
  if (wanted !== 'off') return wanted ?? (isEnforcing(present) ? undefined : 'labels');
  throw new OverlaydError('OVL_POLICY_OBSTACLE', 'the policy mode off would ignore the outbound list', {
    hint: 'Omit the mode, or use the mode audit to only log what the list would deny.',
    exitCode: 2,
  });
}

/**
 * Creates a network with a list, and resolves to the warnings. The list is stored first, so the network is
 * never open, not even after a crash. Rejects with OverlaydError.
 */
export async function createWithList(
  definitions: NetworkDefinitions,
  lists: OutboundLists,
  spec: NetworkSpec,
  rules: readonly string[],
): Promise<readonly string[]> {
  const { name, labels = {} } = spec;
  const { label } = NETWORK_OPTIONS.policy;
  const list = await lists.prepareList(name, rules);
  definitions.refresh();
  const isNew = definitions.find(name) === undefined;
  if (isNew) definitions.role.checkAdministrator(`create network "${name}"`);
  const wanted = label in labels ? optionOf(spec, 'policy') : undefined;
  const mode = modeForList(wanted, definitions.modeFor(spec));
  if (!isNew && (list.isChange || mode !== wanted))
    throw new OverlaydError(
      'OVL_NETWORK_EXISTS',
      `network "${name}" already exists, and does not enforce this outbound list`,
      {
        hint: `Give the list to "overlayd networks update ${name} --allow-out RULES", or choose another name.`,
      },
    );
  definitions.create({ ...spec, labels: { ...labels, ...(mode && { [label]: mode }) } }, () => list.store());
  return isNew ? (await list.confirm()).warnings : [];
}
