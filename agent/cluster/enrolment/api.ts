/** API routes of the closed cluster: create, join and forget it, and invite hosts. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { findingSchema } from '../../platform/base/findings/finding.ts';
import { gossipApi } from '../gossip/api.ts';
import {
  cancelledInvitationSchema,
  clusterChangeSchema,
  clusterSchema,
  invitationSchema,
  inviteRequestSchema,
  newInvitationSchema,
  roleChangeSchema,
  roleRequestSchema,
} from './schemas.ts';
import type {
  CancelledInvitation,
  ClusterChange,
  ClusterInfo,
  Invitation,
  InviteRequest,
  NewInvitation,
  RoleChange,
  RoleRequest,
} from './schemas.ts';

named('Cluster', clusterSchema);
named('ClusterChange', clusterChangeSchema);
named('Invitation', invitationSchema);

const advertiseAddr = z
  .string()
  .max(100)
  .optional()
  .describe('As the option advertise-addr. The host keeps it until it forgets the cluster');

export const clusterApi = {
  show: defineRoute({
    method: 'GET',
    path: '/v1/cluster',
    summary: 'Show whether the cluster is closed, and whether this host is a member',
    response: clusterSchema,
  }),
  init: defineRoute({
    method: 'POST',
    path: '/v1/cluster',
    summary: 'Create a closed cluster; on a member, nothing changes',
    response: clusterChangeSchema,
    body: named('InitRequest', z.strictObject({ encrypted: z.boolean().optional(), advertiseAddr })),
  }),
  join: defineRoute({
    method: 'POST',
    path: '/v1/cluster/join',
    summary: 'Join a closed cluster with a token; if no issuer answers, the daemon keeps trying',
    response: clusterChangeSchema,
    body: named('TokenRequest', z.strictObject({ token: z.string(), advertiseAddr })),
  }),
  firewall: defineRoute({
    method: 'GET',
    path: '/v1/cluster/firewall',
    summary: "The findings about ports of overlayd that this host's own firewall closes",
    response: z.array(findingSchema),
  }),
  forget: defineRoute({
    method: 'DELETE',
    path: '/v1/cluster',
    // The daemon restarts as soon as the handler returns.
    skipsWrites: true,
    summary: 'Leave the cluster, delete the membership and all keys, and restart the daemon',
    response: gossipApi.leave.response,
    query: { force: 'true: also on the last permanent administrator of a cluster with workers' },
  }),
  invitations: defineRoute({
    method: 'GET',
    path: '/v1/invitations',
    summary: 'List the invitations of all members, without their tokens',
    response: z.array(invitationSchema),
  }),
  invite: defineRoute({
    method: 'POST',
    path: '/v1/invitations',
    summary: 'Create a join token',
    response: named('NewInvitation', newInvitationSchema),
    body: named('InviteRequest', inviteRequestSchema),
  }),
  cancel: defineRoute({
    method: 'DELETE',
    path: '/v1/invitations/:id',
    summary: 'Cancel an invitation; hosts that joined with it stay',
    response: named('CancelledInvitation', cancelledInvitationSchema),
    parameters: { id: 'ID of the invitation' },
  }),
  setRole: defineRoute({
    method: 'POST',
    path: '/v1/roles',
    summary: "Promote or demote a member, or change a worker's networks",
    response: named('RoleChange', roleChangeSchema),
    body: named('RoleRequest', roleRequestSchema),
  }),
};

export interface ClusterCommands {
  info(): ClusterInfo;
  init(isEncrypted: boolean, advertiseAddr?: string): Promise<ClusterChange>;
  join(token: string, advertiseAddr?: string): Promise<ClusterChange>;
  /** Throws OverlaydError if the cluster needs this host's key. */
  checkForget(): void;
  forget(): Promise<void>;
}

export interface InvitationCommands {
  list(): Invitation[];
  create(request: InviteRequest): Promise<NewInvitation>;
  cancel(id: string): Promise<CancelledInvitation>;
}

export function clusterRoutes(
  cluster: ClusterCommands,
  invitations: InvitationCommands,
  roles: { change(request: RoleRequest): Promise<RoleChange> },
): Route[] {
  return [
    route(clusterApi.show, () => cluster.info()),
    route(clusterApi.init, ({ body }) => cluster.init(body.encrypted ?? true, body.advertiseAddr)),
    route(clusterApi.join, ({ body }) => cluster.join(body.token, body.advertiseAddr)),
    route(clusterApi.forget, async ({ query: { force } }) => {
      if (force !== 'true') cluster.checkForget();
      await cluster.forget();
      return {};
    }),
    route(clusterApi.invitations, () => invitations.list()),
    route(clusterApi.invite, ({ body }) => invitations.create(body)),
    route(clusterApi.cancel, ({ parameters: { id = '' } }) => invitations.cancel(id)),
    route(clusterApi.setRole, ({ body }) => roles.change(body)),
  ];
}
