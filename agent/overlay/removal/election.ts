/**
 * Elects the keeper: the host that removes other hosts automatically. Every host computes the result from its
 * own view, so there are no votes and no messages.
 *
 * The lowest key wins. Names often follow age, so a rolling replacement would remove the host with the lowest
 * name in every step, and its successor would have to admit all the hosts again that it had admitted.
 */
import { OLDER_LIMITS } from '../../../proto/state/trust/revocations.ts';

export interface Candidate {
  readonly name: string;
  readonly keyHex: string;
  /** A Node of release 0.3.0, which expects the Node with the lowest name to be the keeper. */
  readonly isOutdated?: boolean;
  readonly isEphemeral?: boolean;
  /** The number of revocations in force that this host has signed. */
  readonly revocations?: number;
}

/** A keeper hands over before its share of the revocations is full, so that `peers rm` still works there. */
const HANDOVER_REVOCATIONS = OLDER_LIMITS.ofSigner - 64;

/**
 * Returns the name of the keeper among hosts that are up. While one of them is outdated, all elect by name,
 * because two rules at once could leave the cluster without a keeper.
 */
export function electKeeper(candidates: readonly Candidate[]): string | undefined {
  if (candidates.some(({ isOutdated }) => isOutdated)) return candidates.map(({ name }) => name).sort()[0];
  return lowest(candidates, ({ keyHex, isEphemeral = false, revocations = 0 }) =>
    [Number(isEphemeral), Number(revocations >= HANDOVER_REVOCATIONS), keyHex].join(),
  )?.name;
}

/**
 * Whether more than half of the voters are up, or exactly half including the one with the lowest key. This
 * holds on at most one side of a partition.
 */
export function hasMajority<Voter extends Candidate>(
  voters: readonly Voter[],
  isUp: (voter: Voter) => boolean,
): boolean {
  const lead = 2 * voters.filter(isUp).length - voters.length;
  const first = lowest(voters, ({ keyHex }) => keyHex);
  return lead > 0 || (lead === 0 && first !== undefined && isUp(first));
}

function lowest<T>(all: readonly T[], rankOf: (each: T) => string): T | undefined {
  let best: { readonly each: T; readonly rank: string } | undefined;
  for (const each of all) {
    const rank = rankOf(each);
    if (best === undefined || rank < best.rank) best = { each, rank };
  }
  return best?.each;
}
