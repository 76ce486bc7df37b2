/** Fixed answers for the routes of the closed cluster. */
import type { Route } from '../../../../agent/platform/api/route.ts';
import { clusterRoutes } from '../../../../agent/cluster/enrolment/api.ts';
import type { ClusterInfo, Invitation } from '../../../../agent/cluster/enrolment/schemas.ts';

const CLUSTER: ClusterInfo = { access: 'closed', id: '7f3c9a02', members: 3, encryptedByDefault: false };
const INVITATION: Invitation = {
  id: '5d41402a',
  inviter: 'host-a',
  issuers: ['host-a'],
  reusable: false,
  expires: '2030-01-01T00:00:00.000Z',
  state: 'used',
  usedBy: ['host-b'],
};

export function fakeClusterRoutes(): Route[] {
  const unchanged = { cluster: CLUSTER, wasMember: true };
  return clusterRoutes(
    {
      info: () => CLUSTER,
      init: async () => unchanged,
      join: async () => unchanged,
      checkForget: () => undefined,
      forget: async () => undefined,
    },
    {
      list: () => [INVITATION],
      create: async () => ({ ...INVITATION, token: 'ovd1.A', addresses: ['10.0.0.1:7946'] }),
      cancel: async () => ({ ...INVITATION, unconfirmed: [] }),
    },
    {
      change: async (request) => ({
        ...request,
        changed: true,
        invited: [],
        cancelledInvitations: [],
        unconfirmed: [],
        warnings: [],
      }),
    },
  );
}
