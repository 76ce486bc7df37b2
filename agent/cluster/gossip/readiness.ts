/** Reasons why a running daemon is not ready, for status, `/readyz` and the doctor. */
import { CAUSE, CUT_OFF } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { NEW_TOKEN } from '../../platform/base/invite-advice.ts';

export const NOT_READY = {
  alone: {
    what: 'no other host has been found yet',
    cure: 'Check that overlayd runs on the hosts in the setting "join", and that their gossip port is open. The first host of a cluster does not need that setting.',
  },
  left: {
    what: 'it has left the cluster, so its view of other hosts is outdated',
    cure: 'Rejoin with "overlayd join ADDR", where ADDR is the address of a member.',
  },
  'not-admitted': {
    what: 'it has not been admitted to a cluster',
    cure: `${NEW_TOKEN} On the first host, run "overlayd init".`,
  },
  'no-pod-network': {
    what: 'pods cannot start on this Node yet',
    cure: 'Wait a few seconds. If this lasts, run "overlayd doctor" on the Node that "overlayd status" names as the keeper.',
  },
  revoked: {
    what: 'it is revoked, so other hosts reject it',
    cure: 'If this is a mistake, run "overlayd revoke --undo HOST" with the name of this host on an administrator.',
  },
} as const;

export type NotReady = keyof typeof NOT_READY;

export function notReadyFinding(why: NotReady): Finding {
  const { what, cure } = NOT_READY[why];
  return {
    check: 'daemon',
    severity: 'error',
    what: `the daemon is up but not ready: ${what}`,
    cure,
    ...causesOf(why),
  };
}

function causesOf(why: NotReady): Pick<Finding, 'id' | 'possibleCauses'> {
  if (why === 'alone') return { possibleCauses: [...CUT_OFF, CAUSE.alone, CAUSE.noPeer, CAUSE.anyHostDown] };
  if (why === 'no-pod-network') return { possibleCauses: [CAUSE.noPodNetwork] };
  return { id: CAUSE.excluded, possibleCauses: [CAUSE.excluded] };
}
