/**
 * Ends the disputes that honest hosts can get into. A revocation counts only if it arrives before that of its
 * signer, so two members can differ for good. A member then signs it again, in two cases:
 *
 * - This host has revoked or demoted the signer, and one of the two hosts had accepted the revocation before
 *   that. The signer was therefore still a member when it decided.
 * - The revocation is that of an ephemeral host that is down. Such a host is cheap to replace.
 *
 * Any other revocation may be the work of a host that was revoked already, so it is left to the operator.
 */
import { excludes, isOperators } from '../state/trust/revocation.ts';
import type { Revocation } from '../state/trust/revocation.ts';
import { isUp } from '../swim/peer.ts';
import { EnrolmentError } from './interface.ts';
import type { EnrolmentDeps, Host } from './interface.ts';
import { demote } from './roles.ts';
import type { Lists, Roster } from './roster.ts';

export interface Difference {
  readonly peer: Host;
  /** The revocations of this host that the peer has rejected. */
  readonly ours: readonly Revocation[];
  /** The peer's lists, which this host has merged. */
  readonly lists: Lists | undefined;
}

/** Each one writes to the disk. The next SYNC continues. */
const REPEATED_MAX = 16;

/**
 * Returns whether any revocation was repeated. Call this also if the views are equal: the peer may hold the
 * undoing of a revocation that a third host still applies.
 */
export function settle(now: number, deps: EnrolmentDeps, roster: Roster, difference: Difference): boolean {
  const repeatable = repeatableOf(deps, roster, difference).slice(0, REPEATED_MAX);
  try {
    for (const revocation of repeatable) {
      const { action, name, keyHex, grant } = revocation;
      if (action === 'demote') {
        // A host that is a worker here keeps its list, which may be the later one.
        demote(
          now,
          deps,
          roster,
          roster.view.nameOf(keyHex),
          roster.view.isWorker(keyHex) ? undefined : grant?.networks,
        );
        continue;
      }
      // An undoing comes too late if the name has a new owner, so this host confirms the removal instead.
      const isUndone = action === 'restore' && roster.view.successorOf({ name, keyHex }) === undefined;
      // Once its signer is gone, a revocation counts as a removal. Only a running host gets another day.
      const isRemoval = !isUndone && !isRunning(deps, roster, keyHex);
      const isByOperator = action !== 'restore' && isOperators(revocation);
      roster.revoke(now, { action: isRemoval ? 'forget' : action, name, keyHex, isByOperator }, false);
    }
  } catch (error) {
    if (!(error instanceof EnrolmentError)) deps.onEvent(now, { type: 'save-failed', error });
    return false;
  }
  return repeatable.length > 0;
}

function isRunning({ swim }: EnrolmentDeps, { view }: Roster, keyHex: string): boolean {
  const name = view.nameOf(keyHex);
  return view.isMember({ name, keyHex }) && isUp(swim.member(name));
}

function repeatableOf(deps: EnrolmentDeps, roster: Roster, { peer, ours, lists }: Difference): Revocation[] {
  const { revocations, identities } = deps.state;
  const { view, self } = roster;

  /** An ephemeral signer is left out, because no operator has decided on its removal. */
  const endOfSigner = ({ byKeyHex }: Revocation): Revocation | undefined =>
    revocations.demotionOf(byKeyHex) ??
    (view.isRevoked(byKeyHex) && !view.isEphemeral(byKeyHex) ? revocations.about(byKeyHex) : undefined);

  /** This host has revoked the signer, or the host that revoked the signer, and so on. */
  const isInherited = (revocation: Revocation): boolean => {
    const chain = new Set([endOfSigner(revocation)]);
    for (const end of chain) if (end !== undefined) chain.add(endOfSigner(end));
    return [...chain].some((end) => end?.byKeyHex === self.keyHex);
  };

  const wasInTime = (revocation: Revocation): boolean => {
    const end = endOfSigner(revocation);
    if (end?.byKeyHex !== self.keyHex) return false;
    const endedForMs = Math.max(revocations.heldForMs(end), revocations.ages.of(end));
    return (lists?.ages?.get(revocation)?.heldForMs ?? 0) > endedForMs;
  };

  const isOfAbsentEphemeral = ({ action, keyHex }: Revocation): boolean =>
    excludes({ action }) &&
    view.isEphemeral(keyHex) &&
    !view.isRevoked(keyHex) &&
    !isRunning(deps, roster, keyHex);

  if (view.isEphemeral(self.keyHex) || !view.isMember(peer)) return [];
  const credible = identities.isAdmin(peer.name, peer.keyHex) ? (lists?.revocations ?? []) : [];
  const theirs = credible.filter((each) => revocations.isNewer(each) && each.keyHex !== self.keyHex);
  const all = [
    ...ours.filter(isInherited),
    ...theirs.filter((each) => wasInTime(each) || isOfAbsentEphemeral(each)),
  ];
  return all.filter(
    ({ action, keyHex }) => action !== 'demote' || view.isMember({ name: view.nameOf(keyHex), keyHex }),
  );
}
