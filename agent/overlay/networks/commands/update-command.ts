/**
 * Runs `networks update`: asks the hosts for obstacles, stores the change, and waits for their confirmations.
 */
import { TIMES_LABEL } from '../../../../proto/networks/change-times.ts';
import { originOf } from '../../../../proto/networks/resolve.ts';
import type { ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import type { PolicyMode } from '../../../../proto/policy/declared.ts';
import { listedHosts } from '../../../platform/base/findings/limits.ts';
import { definitionOf } from '../definitions/definitions.ts';
import type { NetworkDefinitions } from '../definitions/definitions.ts';
import { parseEgressVia } from '../egress-via.ts';
import { optionOf, setsOptions } from '../options.ts';
import type { NetworkUpdate } from '../options.ts';
import { modeForList } from './outbound-list.ts';
import type { OutboundLists } from './outbound-list.ts';
import { isChange } from '../definitions/update.ts';

/** The steps of an update that involve other hosts. */
export interface ModeChanges {
  /** Rejects with OverlaydError if something on any host rules the mode out. */
  check(nameOrId: string, mode: PolicyMode): Promise<void>;
  /**
   * Waits until the hosts have applied the network's mode, and resolves to those that have not confirmed it
   * in time.
   */
  confirm(id: string): Promise<string[]>;
  /** Like `check` and `confirm`, for encryption. */
  checkEncryption(network: ResolvedNetwork): Promise<void>;
  confirmEncryption(id: string): Promise<string[]>;
  /** Like `confirm`, for the list of egress hosts. */
  confirmEgressHosts(id: string): Promise<string[]>;
  /** Whether every host confirms that it has this version of the network. */
  isAgreed(network: ResolvedNetwork): Promise<boolean>;
}

interface UpdateParts {
  readonly definitions: NetworkDefinitions;
  readonly modes: ModeChanges;
  readonly lists: OutboundLists;
}

export interface UpdateOutcome {
  readonly id: string;
  readonly changed: boolean;
  readonly unconfirmed?: string[];
  readonly warnings: readonly string[];
}

const NO_ROOM_FOR_TIMES =
  'the labels of this network leave no room for the time of the update, so another update during a partition can undo it. To prevent that, create the network again with fewer labels and all its other settings.';

/** Rejects with OverlaydError, and then nothing has changed. */
export async function runUpdate(
  { definitions, modes, lists }: UpdateParts,
  nameOrId: string,
  { allowOut, ...given }: NetworkUpdate,
): Promise<UpdateOutcome> {
  if (given.egressVia !== undefined) given.egressVia = parseEgressVia(given.egressVia);
  /** A list may need a mode, which depends on the mode that the network has at the moment. */
  const updateOf = (network: ResolvedNetwork): NetworkUpdate =>
    allowOut === undefined
      ? given
      : { ...given, policy: modeForList(given.policy, optionOf(definitionOf(network), 'policy')) };
  definitions.refresh();
  const requested = definitions.mustResolve(nameOrId);
  let update = updateOf(requested);
  definitions.checkUpdate(nameOrId, update);
  const list = allowOut && (await lists.prepareList(requested.value.name, allowOut));
  if (update.policy !== undefined) await modes.check(requested.id, update.policy);
  if (update.encrypted === true) await modes.checkEncryption(requested);
  const isRepeat =
    setsOptions(update) && !isChange(definitionOf(requested), update) && (await modes.isAgreed(requested));

  definitions.refresh();
  const latest = definitions.mustResolve(requested.id);
  const before = definitionOf(latest);
  update = updateOf(latest);
  const confirmsLoss = update.confirm === true && definitions.expectedProtections().has(before.name);
  const { id, mtu } = definitions.update(requested.id, update, isRepeat ? requested.made : undefined);
  list?.store();
  const stored = originOf(definitions.mustResolve(id));
  const warnings: string[] = [];
  if (setsOptions(update) && stored !== originOf(latest) && !(TIMES_LABEL in stored!.labels))
    warnings.push(NO_ROOM_FOR_TIMES);
  if (mtu !== before.mtu && !stored!.chosen.mtu)
    warnings.push(
      `the MTU has fallen from ${before.mtu} to ${mtu}. Change it in the Compose file or script that creates the network, which is otherwise refused.`,
    );
  if (update.policy !== given.policy && optionOf(before, 'policy') === 'audit')
    warnings.push('the policy mode has changed from audit to labels, so all rules are now enforced.');
  if (update.mesh === false && definitions.mesh.some((network) => network.id === id))
    warnings.push('the ports of "overlayd services publish" stay open. "overlayd services" lists them.');

  const [withoutMode, unencrypted, undiverted, listed] = await Promise.all([
    update.policy && modes.confirm(id),
    update.encrypted && modes.confirmEncryption(id),
    update.egressVia === undefined ? undefined : modes.confirmEgressHosts(id),
    list?.confirm(),
  ]);
  warnings.push(...(listed?.warnings ?? []));
  if (withoutMode?.length)
    warnings.push(
      `the policy mode is stored, but ${listedHosts(withoutMode)} did not confirm it, and may still treat traffic as before. A host applies the mode when it is reachable and runs a release with network policy. Repeat this command to check.`,
    );
  if (unencrypted?.length)
    warnings.push(
      `encryption is stored, but ${listedHosts(unencrypted)} did not confirm it, and may still send unencrypted frames, which the other hosts drop. A host confirms it when it is reachable and runs 0.5.0 or newer. Repeat this command to check.`,
    );
  if (undiverted?.length)
    warnings.push(
      `the egress hosts are stored, but ${listedHosts(undiverted)} did not confirm them, so containers there may still connect from their former address. A host confirms them when it is reachable and runs a release with egress hosts. Repeat this command to check.`,
    );
  const results = [withoutMode, unencrypted, undiverted, listed?.unconfirmed].filter(
    (hosts) => hosts !== undefined,
  );
  const unconfirmed = [...new Set(results.flat())].sort();
  const changed = isChange(before, update) || confirmsLoss || list?.isChange === true;
  return { id, changed, ...(results.length > 0 && { unconfirmed }), warnings };
}
