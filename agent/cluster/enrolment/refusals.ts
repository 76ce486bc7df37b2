/** The reasons why this host cannot create or join a cluster, in words for the operator. */
import { EnrolmentError } from '../../../proto/enrolment/interface.ts';
import type { JoinStatus, Objection, Refusal } from '../../../proto/enrolment/interface.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { someNames } from '../../platform/base/findings/limits.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { NO_SERVER_FIX } from '../../platform/base/routers.ts';
import { setting } from '../../platform/base/setting.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { membersBefore } from '../../platform/store/known-peers.ts';
import {
  GROUP_INVITE,
  NEW_TOKEN,
  NO_PERMANENT_HOST,
  anyReplacement,
  newGroupToken,
} from '../../platform/base/invite-advice.ts';
import type { ClusterInfo } from './schemas.ts';

/** The code of a join that waits until an ephemeral host with the same name is removed. */
export const NAME_PENDING = 'OVL_NAME_PENDING';
/** For a host that has set aside the copied state of a member. */
export const copiedStateFix = (original: string): string =>
  `If this machine replaces "${original}", stop overlayd, run "overlayd claim-state", and start it again. Do not run "overlayd init". If it is a further host: ${NEW_TOKEN}`;
const FORGET = 'Run "overlayd leave --forget" first.';

/** A token shows whether it is reusable, but not whether it is ephemeral. */
export const newTokenFix = (mayBeEphemeral = false): string =>
  mayBeEphemeral
    ? `For an instance of an autoscaling group: ${newGroupToken()} For a permanent host: ${NEW_TOKEN}`
    : NEW_TOKEN;

/** For a host that is not in a closed cluster. Throws OverlaydError if an earlier run had peers. */
export function checkNoFormerPeers(stateDir: string, command: 'init' | 'join'): void {
  checkNoPeers(membersBefore(stateDir), command);
}

/** Throws OverlaydError. */
export function checkNoPeers(peers: readonly string[], command: 'init' | 'join'): void {
  if (peers.length === 0) return;
  throw new OverlaydError('OVL_HAS_PEERS', `this host is already in a cluster with ${someNames(peers)}`, {
    hint:
      command === 'init'
        ? 'To close that cluster, run "overlayd init --adopt" while it is running. To start a new one, run "overlayd leave --forget" first.'
        : FORGET,
  });
}

/** `lacksServer`: the token is probably from a new server on which the operator has run `init`. */
export function otherCluster(own: string, ofToken: string, fix: string, lacksServer: boolean): OverlaydError {
  const message = `this host is a member of cluster ${own}, but the token is for cluster ${ofToken}`;
  const hint = lacksServer ? `No member with a public address is up. ${NO_SERVER_FIX}` : fix;
  return new OverlaydError('OVL_OTHER_CLUSTER', message, { hint });
}

/** Why the token has not admitted this host so far. */
export function describeJoin(
  { tokenId, issuers, refusal, objection, isNamePending, isReusable }: JoinStatus,
  self: string,
): NonNullable<ClusterInfo['joining']> {
  if (refusal !== undefined) {
    const [error, hint] = refusalText(refusal, self, isReusable);
    return { state: 'refused', invitation: tokenId, code: 'OVL_TOKEN_REFUSED', error, hint };
  }
  if (objection !== undefined) {
    const { code, message: error, hint = '' } = networkClash(objection, 'The daemon keeps trying');
    return { state: 'trying', invitation: tokenId, code, error, hint };
  }
  if (isNamePending === true) {
    const [error, hint] = refusalText({ reason: 'name-pending', detail: '' }, self);
    return { state: 'trying', invitation: tokenId, code: NAME_PENDING, error, hint };
  }
  const attempts = issuers.map(
    ({ addr, error = 'no answer yet' }) =>
      `${formatHostPort(addr.ip, addr.port)} (${reasonOf(new Error(error))})`,
  );
  // The first address is the announced one. Further ones may lead to other machines.
  const isUnreachable = /timed out|ETIMEDOUT|UNREACH|ECONNREFUSED/.test(issuers[0]?.error ?? '');
  const cause = isUnreachable ? 'The inviting host cannot be reached at the address that it announces. ' : '';
  const ports = [...new Set(issuers.map(({ addr }) => addr.port))].join(', ');
  const isSilent = issuers.some(({ error = 'no answer' }) => /no answer|timed out|^connect /.test(error));
  const advice =
    isUnreachable || isSilent
      ? `Check that overlayd runs there, and that TCP and UDP ${ports} are open. "overlayd doctor" there checks the firewall of that host.`
      : 'Run "overlayd doctor" there.';
  return {
    state: 'trying',
    invitation: tokenId,
    code: 'OVL_ISSUER_UNREACHABLE',
    error: `no host has accepted token ${tokenId} yet: ${attempts.join(', ')}`,
    hint: `${cause}The daemon keeps trying. ${advice} If the address is wrong or the token is old, create another with "overlayd invite --addr HOST" and the other options of the old one.`,
  };
}

export function networkClash({ what, fix }: Objection, next: string): OverlaydError {
  return new OverlaydError('OVL_NETWORK_CLASH', `this host cannot join the cluster: ${what}`, {
    hint: `${fix} ${next}; the token is still valid.`,
  });
}

/** Whether every issuer has closed the stream instead of answering the handshake. */
export function isTokenUnknown({ issuers }: JoinStatus): boolean {
  return issuers.every(({ error }) => error?.includes('does not know the token') === true);
}

export function unknownToken({ issuers, isReusable }: JoinStatus): OverlaydError {
  const addresses = issuers.map(({ addr }) => formatHostPort(addr.ip, addr.port)).join(', ');
  const message = `the token is not known at ${addresses}: it is too old, or another machine has that address`;
  return new OverlaydError('OVL_TOKEN_REFUSED', message, {
    hint: `${newTokenFix(isReusable)} If this host reaches that member at another address, add --addr ADDRESS to "overlayd invite" there.`,
    exitCode: 4,
  });
}

export function refusalText(
  { reason, detail }: Refusal,
  host: string,
  mayBeEphemeral = false,
): [what: string, fix: string] {
  const by = detail === '' ? 'another host' : `"${detail}"`;
  const texts: Record<Refusal['reason'], [string, string]> = {
    used: [
      `the token was already used by ${by}`,
      `${NEW_TOKEN} If you do not know that host, remove it with "overlayd peers rm ${detail || 'HOST'}".`,
    ],
    expired: ['the token has expired', newTokenFix(mayBeEphemeral)],
    cancelled: ['the token was cancelled', newTokenFix(mayBeEphemeral)],
    revoked: [
      `the key of "${host}" was revoked by ${by}`,
      'Run "overlayd leave --forget" to get a new key, and join again.',
    ],
    'name-taken': [
      `the cluster already has a host named "${host}"`,
      `The token is still valid. Set another ${setting('node-name')}, and restart overlayd. If this host was reinstalled, use a token from ${anyReplacement(host)}.`,
    ],
    'name-pending': [
      `an earlier ephemeral host named "${host}" is still a member`,
      `The daemon joins when that host has been removed: within seconds if it has left, and otherwise by default ten minutes after it went down. If it still runs, set another ${setting('node-name')}. If it is gone, "overlayd peers rm ${host}" on a member ends the wait.`,
    ],
    'other-name': [
      `the token is for replacing ${by}, but this host is named "${host}"`,
      `The token is still valid. If this host replaces ${by}, set ${setting('node-name', detail || 'NAME')}, and restart overlayd. Otherwise it needs a token that replaces no host.`,
    ],
    unlisted: [
      `the cluster's list of identities does not contain the key of "${host}"`,
      'Add the output of "overlayd identities ls -o lines" to the identities file of the members, and join again.',
    ],
    'not-member': [`"${host}" is not a member of the cluster`, newTokenFix(mayBeEphemeral)],
    outdated: [
      `the version of overlayd on "${host}" is too old: the cluster needs ${detail} or newer`,
      `The token is still valid. Upgrade overlayd on "${host}", and join again.`,
    ],
    // Until 0.10.0: only an issuer of 0.8.0 sends this refusal.
    'older-members': [
      `the token admits workers, but its issuer does not know the version of ${by}`,
      `The daemon keeps trying. Start that host, or remove it with "overlayd peers rm ${detail || 'HOST'}".`,
    ],
    'worker-token': [
      'the token admits workers, but a Kubernetes Node must be an administrator',
      'The token is still valid. Use one from "overlayd invite --reusable --admin --ttl 7d".',
    ],
    unavailable: ['the member cannot admit hosts at the moment', 'Run "overlayd doctor" on that member.'],
  };
  return texts[reason];
}

const ERRORS: Readonly<Record<EnrolmentError['code'], readonly [code: string, exit: number, hint?: string]>> =
  {
    'token-invalid': ['OVL_TOKEN_INVALID', 2, NEW_TOKEN],
    'other-cluster': ['OVL_OTHER_CLUSTER', 1, FORGET],
    'has-cluster': ['OVL_OTHER_CLUSTER', 1, FORGET],
    'not-member': [
      'OVL_NOT_MEMBER',
      4,
      'Run this on a member. "overlayd init" creates a closed cluster, and "overlayd init --adopt" closes a running one.',
    ],
    'not-admin': ['OVL_NOT_ADMIN', 4, 'Run this on a host marked "admin" in the identities file.'],
    worker: ['OVL_NOT_ADMIN', 4, 'Run this on an administrator. "overlayd peers" shows the roles.'],
    'own-role': ['OVL_BAD_REQUEST', 2, 'Run this on another administrator, so that the cluster keeps one.'],
    demoted: [
      'OVL_DEMOTED',
      1,
      'Run "overlayd leave --forget" on that host, and join it with a token from "overlayd invite --replace HOST".',
    ],
    'holds-token': [
      'OVL_TOKEN_OPEN',
      1,
      `Give the group a token from ${GROUP_INVITE}, and cancel the old one with "overlayd invite rm ID".`,
    ],
    'name-taken': ['OVL_REVOCATION_REFUSED', 1, 'Rename or remove that member first.'],
    'not-permanent': ['OVL_NOT_PERMANENT', 4, `Run this on a permanent host. ${NO_PERMANENT_HOST}`],
    'no-such-host': ['OVL_IDENTITY_NOT_FOUND', 5, 'List the members with "overlayd identities ls".'],
    'no-such-invitation': ['OVL_INVITATION_NOT_FOUND', 5, 'List the invitations with "overlayd invite ls".'],
    'bad-request': ['OVL_BAD_REQUEST', 2],
    full: [
      'OVL_CLUSTER_LIMIT',
      1,
      'Cancel unused invitations with "overlayd invite rm ID". "overlayd doctor" shows the limit and its fix.',
    ],
  };

/** Runs a command of the enrolment protocol, and turns its errors into OverlaydErrors. */
export function enrolmentCommand<T>(command: () => T): T {
  try {
    return command();
  } catch (error) {
    if (!(error instanceof EnrolmentError)) throw error;
    const [code, exitCode, hint] = ERRORS[error.code];
    throw new OverlaydError(code, error.message, { exitCode, ...(hint !== undefined && { hint }) });
  }
}
