/** Decides whether the cluster has removed this host, for an ephemeral host that then joins again. */
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import type { KeeperHost } from './keeper-host.ts';

/** A member that does not know a younger admission has only missed it. */
const ADMISSION_SPREAD_MS = 24 * 3_600_000;

export interface OwnRemovalParts {
  readonly node: Pick<EnrolmentNode, 'disputes' | 'members'>;
  readonly state: Pick<State, 'revocations' | 'clock'>;
  readonly host: Pick<KeeperHost, 'name' | 'members'>;
}

/**
 * The evidence is a revocation, or a member's refusal over an authenticated stream. A notice over gossip is not
 * enough, because the host gives up its containers' addresses.
 */
export function isRemoved({ node, state, host }: OwnRemovalParts): boolean {
  if (state.revocations.heldOfSelf() !== undefined) return true;
  const reasons = node.disputes().map(({ refusal }) => refusal?.reason);
  if (reasons.includes('revoked')) return true;
  if (!reasons.includes('not-member')) return false;
  // The members forget old revocations, and then no longer know this host at all.
  const ageMs = state.clock.read() - (node.members().get(host.name)?.admittedMs ?? 0);
  const hasPermanentPeer = [...host.members().values()].some((each) => !each.isEphemeral && each.addr);
  return ageMs > ADMISSION_SPREAD_MS && !hasPermanentPeer;
}
