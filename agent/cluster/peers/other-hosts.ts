/**
 * Lists the hosts that a command must ask, or name as unknown, when it concerns the whole cluster.
 *
 * No single source has them all. The membership protocol forgets a dead host, and knows none after a restart.
 * The roster lacks a host whose key has not arrived. A member of a closed cluster stays a member after it has
 * left the gossip, and acts on its old records when it starts again.
 */
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import type { Identities } from '../../../proto/state/trust/identities.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { isOverlaydMeta } from '../../../proto/swim/meta.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import type { DownHosts } from './down-hosts.ts';

interface Sources {
  readonly swim: Pick<SwimNode, 'self' | 'members'>;
  readonly roster: Pick<DownHosts, 'remembered'>;
  readonly enrolment: Pick<EnrolmentNode, 'members'>;
  readonly state: { readonly identities: Pick<Identities, 'isVoidName'> };
}

/** The sorted names of all other hosts, whether they are up or not. Revoked hosts are omitted. */
export function otherHosts({ swim, roster, enrolment, state }: Sources): string[] {
  const members = swim.self.state === 'left' ? [] : swim.members();
  const up = members.filter((member) => isUp(member) && isOverlaydMeta(member.meta));
  const names = [...up, ...roster.remembered(), ...enrolment.members().values()].map(({ name }) => name);

  return [...new Set(names)]
    .filter((name) => name !== swim.self.name && !state.identities.isVoidName(name))
    .sort();
}
