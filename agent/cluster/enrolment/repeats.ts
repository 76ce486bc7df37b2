/**
 * Decides whether a command that repeats the present value may skip its write.
 *
 * The later of two changes wins, so a repeat must outrank an earlier change that this host has not received.
 * The write is needless only if no host can have such a change.
 */
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import { excludes } from '../../../proto/state/trust/revocation.ts';
import type { Revocations } from '../../../proto/state/trust/revocations.ts';

/** The rule calls each function but `confirm` again after its wait, so they must read the present state. */
export interface Repeat {
  /** Whether this host has the value that the command asks for. */
  readonly isUnchanged: () => boolean;
  /** The hosts that may have another value, whether they are up or not. */
  readonly hosts: () => readonly string[];
  /** Whether a host that `hosts` omits may return with its changes. */
  readonly mayHostsReturn: () => boolean;
  /** Asks the hosts, and resolves to those that have not confirmed this host's version of the value. */
  readonly confirm: (hosts: readonly string[]) => Promise<readonly string[]>;
}

/** The result holds for the confirmed version, so the caller must write if it has another one by then. */
export async function maySkipRepeat(repeat: Repeat): Promise<boolean> {
  const isCandidate = (): boolean => repeat.isUnchanged() && !repeat.mayHostsReturn();
  if (!isCandidate()) return false;

  const asked = new Set(repeat.hosts());
  const unconfirmed = await repeat.confirm([...asked]);
  if (unconfirmed.length > 0) return false;

  const hasNewHost = repeat.hosts().some((host) => !asked.has(host));
  return !hasNewHost && isCandidate();
}

/**
 * Whether a host that is no member may return with its changes. A removal can be undone, and an
 * ephemeral administrator joins again with its token, even after a checkpoint has dropped its removal.
 */
export function mayHostsReturn(
  enrolment: Pick<EnrolmentNode, 'invitations'>,
  revocations: Pick<Revocations, 'list'>,
): boolean {
  const hasRemovals = revocations.list().some(excludes);
  const admitsAdministrators = enrolment
    .invitations()
    .some(({ isEphemeral, networks, state }) => isEphemeral && !networks && state === 'open');

  return hasRemovals || admitsAdministrators;
}
