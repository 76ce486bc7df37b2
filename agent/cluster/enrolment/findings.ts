/** Findings of the doctor about the membership in a closed cluster. */
import type { Dispute, EnrolmentNode } from '../../../proto/enrolment/interface.ts';
import { CAUSE, CUT_OFF } from '../../platform/base/findings/causes.ts';
import { findingOf, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { setting } from '../../platform/base/setting.ts';
import { readToken } from '../../platform/config/token.ts';
import { ClusterFile } from '../../platform/store/cluster-file.ts';
import { identityFingerprint } from '../identity/identity-names.ts';
import { ANY_INVITE, NEW_TOKEN, anyReplacement, inviteWith } from '../../platform/base/invite-advice.ts';
import { copiedStateFix, describeJoin, newTokenFix, refusalText } from './refusals.ts';
import { shortId } from './schemas.ts';
import { otherClusterFix } from './second-cluster.ts';
import { renamedWorker } from './summary.ts';

type Node = Pick<
  EnrolmentNode,
  'joining' | 'cluster' | 'droppedHosts' | 'disputes' | 'members' | 'phase' | 'isEphemeral' | 'addressOf'
>;

/** For a finding which shows that this host is no member. A revocation of this host explains more. */
const EXCLUDED = { id: CAUSE.excluded, possibleCauses: [CAUSE.excluded] };

/** `token`: the one in the configuration. */
export function checkMembership(node: Node, self: string, token: string | undefined): Finding[] {
  const dropped = node.droppedHosts().map(({ name, keyHex, invitedBy, isEphemeral, grant }): Finding => {
    const inviter = invitedBy === undefined ? 'its inviter' : `its inviter "${invitedBy.name}"`;
    const what = `"${name}" is not a member, because ${inviter} was revoked or another host has its name`;
    const isTaken = node.members().has(name);
    if (name === self && node.phase === 'excluded') {
      const cure = `${isTaken ? `Set another ${setting('node-name')}, and restart overlayd. If this host then is still no member, it needs a token. ` : ''}${newTokenFix(isEphemeral)}`;
      return { check: 'membership', severity: 'error', what, cure, ...EXCLUDED };
    }
    return {
      check: 'membership',
      severity: 'warn',
      what: isTaken ? `a second host named ${what}` : what,
      possibleCauses: CUT_OFF,
      // `peers rm` would remove the member that has the name.
      cure: isTaken
        ? `If it belongs to the cluster, change its setting "node-name". Otherwise run "overlayd revoke ${name} --fingerprint ${identityFingerprint(keyHex)}" on a member.`
        : `If it belongs to the cluster, give it a token from ${grant ? inviteWith(grant.networks) : ANY_INVITE}. Otherwise run "overlayd peers rm ${name}".`,
    };
  });
  return [
    ...checkJoining(node, self),
    ...checkConfiguredToken(node, self, token),
    ...limited(dropped),
    ...limited(node.disputes().map((dispute) => disputeFinding(dispute, self, node.isEphemeral))),
  ];
}

export function checkCopiedMembership(original: string | undefined): Finding[] {
  if (original === undefined) return [];
  const what = `this host is not a member, because it started with a copy of the state of "${original}" under another name`;
  return [
    { check: 'membership', severity: 'error', what, cure: copiedStateFix(original), id: CAUSE.excluded },
  ];
}

/** `name`: the one under which this host's key is a worker, if the host runs under another one. */
export function checkWorkerName(name: string | undefined): Finding[] {
  return name === undefined
    ? []
    : [{ check: 'roles', severity: 'error', ...renamedWorker(name), id: CAUSE.excluded }];
}

function checkJoining({ joining }: Node, self: string): Finding[] {
  if (joining === undefined) return [];
  const { error: what, hint: fix } = describeJoin(joining, self);
  return [{ check: 'membership', severity: 'error', what, cure: fix, id: CAUSE.excluded }];
}

export function checkConfiguredToken(
  node: Pick<Node, 'cluster' | 'members' | 'addressOf'>,
  self: string,
  token: string | undefined,
): Finding[] {
  const { cluster } = node;
  if (cluster === undefined || token === undefined) return [];
  const [own, other] = [shortId(cluster.id), readToken(token).cluster];
  if (own === other) return [];
  return [
    {
      check: 'membership',
      severity: 'warn',
      what: `the token in the option "join" is for cluster ${other}, but this host is a member of cluster ${own}`,
      cure: `Remove the token. ${otherClusterFix(node, self, token, 'keep the token, run "overlayd leave --forget" here, and restart overlayd.')}`,
    },
  ];
}

function disputeFinding(
  { host, revocations, refusal, lacksCheckpoint }: Dispute,
  self: string,
  isEphemeral: boolean,
): Finding {
  const finding = { check: 'membership', severity: 'error', possibleCauses: CUT_OFF } as const;
  if (refusal !== undefined) {
    const [why, fix] = refusalText(refusal, self, isEphemeral);
    const what = `"${host}" does not send gossip keys to this host: ${why}`;
    const isExcluded = refusal.reason === 'revoked' || refusal.reason === 'not-member';
    if (!isExcluded) return { ...finding, what, cure: fix };
    return { ...finding, what: `this host is no longer a member, so ${what}`, cure: fix, ...EXCLUDED };
  }
  if (lacksCheckpoint) {
    return {
      ...finding,
      what: `this host and "${host}" exchange no gossip keys: "${host}" has a checkpoint of the members that this host has not agreed to`,
      cure: `If the other members work with "${host}", run "overlayd leave --forget" here, and join with a token from ${anyReplacement(self)}. Otherwise do that for "${host}".`,
    };
  }
  const differences = revocations.map(
    ({ name, byName, accepted, isDemotion }) =>
      `only ${accepted === 'here' ? 'this host' : `"${host}"`} applies the ${isDemotion ? 'demotion' : 'revocation'} of "${name}" by "${byName}"`,
  );
  return {
    ...finding,
    what: `this host and "${host}" exchange no gossip keys: ${differences.join('; ') || 'they disagree about the members'}`,
    cure:
      (revocations.some(({ isDemotion }) => isDemotion)
        ? 'If that demotion is right, repeat its command, with the same networks, on a third administrator. '
        : 'If that revocation is right, repeat it on a member with "overlayd revoke HOST". ') +
      'Otherwise run "overlayd leave --forget" on the host that applies it, ' +
      `and add that host again with ${anyReplacement('HOST')}.`,
  };
}

/** For the doctor while no daemon runs. */
export function checkClusterFile(stateDir: string, isRequested: boolean): Finding[] {
  try {
    const content = new ClusterFile(stateDir).read();
    if (content === undefined || isRequested || (content.membership ?? content.request) !== undefined)
      return [];
    return [
      {
        check: 'membership',
        severity: 'error',
        what: 'this host is not admitted to a cluster',
        cure: NEW_TOKEN,
      },
    ];
  } catch (error) {
    return [findingOf('membership', error)];
  }
}
