/**
 * Advice about a member that was reinstalled and has created a second cluster, as the setting `init` does on
 * an empty disk. That host must return. The others must not follow it, because its cluster knows neither
 * their networks nor their addresses.
 */
import type { EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { anyReplacement, returnToEarlierCluster } from '../../platform/base/invite-advice.ts';
import { readToken } from '../../platform/config/token.ts';
import { soleAdministrator } from '../identity/administrators.ts';

type Node = Pick<EnrolmentNode, 'members' | 'addressOf'>;

/**
 * The fix for a member that is given the token of another cluster. `move` is the end of a sentence that tells
 * how to move this host there.
 */
export function otherClusterFix(node: Node, self: string, token: string, move: string): string {
  const members = node.members();
  const others = [...members.keys()].filter((name) => name !== self);
  if (others.length === 0) return `To move this host to that cluster, ${move}`;

  const ips = readToken(token).addresses.map(({ ip }) => ip);
  const issuer = others.find((name) => ips.includes(node.addressOf(name)?.ip ?? ''));
  const anyway = `Only to give up this host's cluster, ${move}`;
  if (issuer === undefined)
    return `If the token is from a reinstalled member, keep this host in its cluster, and bring that member back: ${bringBack('HOST')} ${anyway}`;

  const cause = `The token is from the address of the member ${issuer}, which was probably reinstalled and has created an empty cluster. Keep this host in its cluster.`;
  if (soleAdministrator(members)?.name === issuer)
    return `${cause} ${issuer} was the only administrator, so restore its backup; see docs/guides/rebuild.md. ${anyway}`;
  return `${cause} To bring ${issuer} back, ${bringBack(issuer)} ${anyway}`;
}

/**
 * A host that has stopped without containers has left, and its cluster sends it no gossip. After its
 * reinstallation, the setting is therefore the only sign of an earlier cluster.
 */
export function checkLoneFounder(node: Pick<Node, 'members'>, self: string, isInit: boolean): Finding[] {
  const members = node.members();
  if (!isInit || members.size !== 1 || !members.has(self)) return [];
  return [
    {
      check: 'membership',
      severity: 'info',
      what: 'this host is the only member of its cluster, and has the setting "init", which creates a new cluster after each reinstallation',
      cure: `${returnToEarlierCluster(self, isInit)} Otherwise just remove the setting.`,
    },
  ];
}

function bringBack(host: string): string {
  return `remove the setting "init" on ${host}, stop its containers, and run "overlayd leave --forget" there. Then join it with a token from ${anyReplacement(host)}.`;
}
