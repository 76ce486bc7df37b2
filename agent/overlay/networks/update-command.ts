/**
 * Runs `networks update`: asks the hosts for obstacles, stores the change, and waits for their confirmations.
 */
import { TIMES_LABEL } from '../../../proto/networks/change-times.ts';
import type { ResolvedNetwork } from '../../../proto/networks/resolve.ts';
import type { PolicyMode } from '../../../proto/policy/declared.ts';
import { definitionOf } from './definitions.ts';
import type { NetworkDefinitions } from './definitions.ts';
import { setsOptions } from './options.ts';
import type { NetworkUpdate } from './options.ts';
import { isChange } from './update.ts';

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
  /** Whether every host confirms that it has this version of the network. */
  isAgreed(network: ResolvedNetwork): Promise<boolean>;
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
  definitions: NetworkDefinitions,
  modes: ModeChanges,
  nameOrId: string,
  update: NetworkUpdate,
): Promise<UpdateOutcome> {
  definitions.refresh();
  definitions.checkUpdate(nameOrId, update);
  const asked = definitions.known(nameOrId);
  const hasOptions = setsOptions(update);
  if (update.policy !== undefined) await modes.check(asked.id, update.policy);
  if (update.encrypted === true) await modes.checkEncryption(asked);
  const isRepeat = hasOptions && !isChange(definitionOf(asked), update) && (await modes.isAgreed(asked));

  definitions.refresh();
  const latest = definitions.known(asked.id);
  const before = definitionOf(latest);
  const confirmsLoss = update.confirm === true && definitions.expectedProtections().has(before.name);
  const { id, mtu } = definitions.update(asked.id, update, isRepeat ? asked.made : undefined);
  const stored = definitions.known(id).made?.made;
  const warnings: string[] = [];
  if (hasOptions && stored !== latest.made?.made && !(TIMES_LABEL in stored!.labels))
    warnings.push(NO_ROOM_FOR_TIMES);
  if (mtu !== before.mtu && !stored!.chosen.mtu)
    warnings.push(
      `the MTU has fallen from ${before.mtu} to ${mtu}. Change it in the Compose file or script that creates the network, which is otherwise refused.`,
    );

  const [unpoliced, unencrypted] = await Promise.all([
    update.policy && modes.confirm(id),
    update.encrypted && modes.confirmEncryption(id),
  ]);
  if (unpoliced?.length)
    warnings.push(
      `the policy mode is stored, but ${unpoliced.join(', ')} did not confirm it, and may still treat traffic as before. A host applies the mode when it is reachable and runs a release with network policy. Repeat this command to check.`,
    );
  if (unencrypted?.length)
    warnings.push(
      `encryption is stored, but ${unencrypted.join(', ')} did not confirm it, and may still send unencrypted frames, which the other hosts drop. A host confirms it when it is reachable and runs 0.5.0 or newer. Repeat this command to check.`,
    );
  const unconfirmed = [...new Set([...(unpoliced ?? []), ...(unencrypted ?? [])])].sort();
  const changed = isChange(before, update) || confirmsLoss;
  return { id, changed, ...((unpoliced ?? unencrypted) && { unconfirmed }), warnings };
}
