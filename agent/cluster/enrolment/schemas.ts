/** Schemas of the closed cluster and its invitations, for the API and `-o json`. */
import { z } from 'zod';
import type { GrantedNetworks } from '../../../proto/state/grant.ts';
import { count, nodeSchema } from '../../platform/api/schema.ts';

/** The lifetime of a token. */
export const DEFAULT_TTL_SECONDS = 3_600;

const allowedNetworks = z
  .array(z.string().max(255))
  .max(1_000)
  .optional()
  .describe('The names of the networks that a worker may use, or only "*" for all');

export const roleSchema = z.object({
  role: z.enum(['admin', 'worker']).describe('A worker cannot change the cluster'),
  allowedNetworks,
});
export type Role = z.infer<typeof roleSchema>;

/** `undefined` stands for an administrator. */
export const roleOf = (networks: GrantedNetworks | undefined): Role =>
  networks === undefined
    ? { role: 'admin' }
    : { role: 'worker', allowedNetworks: networks === 'all' ? ['*'] : [...networks] };

export const roleRequestSchema = z.strictObject({
  name: nodeSchema,
  ...roleSchema.shape,
  add: z.boolean().optional().describe("Add allowedNetworks to a worker's list instead of replacing it"),
  force: z
    .boolean()
    .optional()
    .describe('Demote the host even if that disconnects containers or unpublishes ports'),
});
export type RoleRequest = z.infer<typeof roleRequestSchema>;

export const roleChangeSchema = z.object({
  name: z.string(),
  ...roleSchema.shape,
  changed: z.boolean(),
  invited: z.array(z.string()).describe('The hosts that a demoted host had invited. They keep their roles'),
  cancelledInvitations: z.array(z.string()),
  unconfirmed: z.array(z.string()).describe('The members that may not know the role yet'),
  warnings: z.array(z.string()),
});
export type RoleChange = z.infer<typeof roleChangeSchema>;

export const clusterSchema = z.object({
  access: z
    .enum(['alone', 'open', 'keyring', 'closed'])
    .describe(
      'alone: this host is in no cluster, and no host can join; open: any machine can join; keyring: a host needs the key file; closed: it needs a token',
    ),
  id: z.string().optional().describe('Absent unless this host is a member of a closed cluster'),
  members: count.optional().describe('Number of admitted hosts, including this one'),
  ephemeral: z.boolean().optional().describe('This host is removed automatically when it is gone'),
  ...roleSchema.partial().shape,
  workerName: z
    .string()
    .optional()
    .describe('This host is no member, because it is a worker under this other name'),
  encryptedByDefault: z
    .boolean()
    .optional()
    .describe(
      'New networks are encrypted unless they opt out. Absent while this host waits for its admission',
    ),
  joining: z
    .object({
      state: z.enum(['trying', 'refused']),
      invitation: z.string().describe('ID of the token'),
      code: z.string(),
      error: z.string(),
      hint: z.string(),
    })
    .optional()
    .describe('Why the last token has not admitted this host'),
  copiedFrom: z
    .string()
    .optional()
    .describe('This host is no member, and has set aside the copied state of the member with this name'),
  joinedThrough: z
    .object({ name: z.string(), addr: z.string() })
    .optional()
    .describe('The host that admitted this one; absent after a restart'),
  setAside: z
    .array(z.string())
    .optional()
    .describe(
      "One sentence for each network of this host that gave way to the cluster's; absent after a restart",
    ),
  restarting: z.boolean().optional().describe('The daemon is about to restart without its membership'),
});
export type ClusterInfo = z.infer<typeof clusterSchema>;

export const clusterChangeSchema = z.object({
  cluster: clusterSchema,
  wasMember: z.boolean().describe('This host was a member before the request'),
  behindRouter: z
    .boolean()
    .optional()
    .describe('After a join: this host is behind a port-translating router'),
  addressProblem: z
    .object({
      error: z.string(),
      hint: z.string(),
      fatal: z
        .boolean()
        .optional()
        .describe('This host is admitted, but cannot work until the problem is fixed'),
    })
    .optional()
    .describe('After a join: a member cannot reach this host at the address that it announces'),
});
export type ClusterChange = z.infer<typeof clusterChangeSchema>;

export const invitationSchema = z.object({
  id: z.string(),
  inviter: z.string(),
  issuers: z.array(z.string()).describe('The hosts that accept the token'),
  reusable: z.boolean(),
  ephemeral: z.boolean().optional().describe('Its hosts are removed automatically, and are not in usedBy'),
  ...roleSchema.partial().shape,
  expires: z.string().describe('ISO 8601; in the year 9999 if the token does not expire'),
  state: z.enum(['open', 'used', 'expired', 'cancelled']),
  usedBy: z.array(z.string()),
});
export type Invitation = z.infer<typeof invitationSchema>;

export const newInvitationSchema = invitationSchema.extend({
  token: z.string().describe('The secret. No other response contains it'),
  addresses: z.array(z.string()).describe('The addresses that the new host connects to, as IP:PORT'),
  warnings: z.array(z.string()).optional(),
  lanOnly: z
    .boolean()
    .optional()
    .describe('The only issuer is behind a router, so the token works only in its LAN'),
  noServer: z.boolean().optional().describe('With lanOnly: no member with a public address is up'),
  seed: z.string().optional().describe('The DNS name that addr gave, as a value for the option "join"'),
});
export type NewInvitation = z.infer<typeof newInvitationSchema>;

export const cancelledInvitationSchema = invitationSchema.extend({
  unconfirmed: z
    .array(z.string())
    .describe('Issuers that could not be notified, and may still accept the token'),
});
export type CancelledInvitation = z.infer<typeof cancelledInvitationSchema>;

export const inviteRequestSchema = z.strictObject({
  ttlSeconds: z
    .number()
    .optional()
    .describe(
      'Default: one hour. At most 90 days. An ephemeral token has no limit, and by default does not expire',
    ),
  reusable: z.boolean().optional(),
  ephemeral: z
    .boolean()
    .optional()
    .describe('Remove its hosts automatically when they are gone; needs reusable'),
  worker: z
    .boolean()
    .optional()
    .describe('Admit workers, by default with all networks. A reusable token does so unless it has admin'),
  admin: z.boolean().optional().describe('Admit administrators, as a single-use token does by default'),
  allowedNetworks,
  addr: z.string().max(300).optional().describe('HOST[:PORT] at which the new host reaches this one'),
  replace: z.string().max(255).optional().describe('Name of a member whose key the new host replaces'),
});
export type InviteRequest = z.infer<typeof inviteRequestSchema>;

/** The ID of a cluster as users see it. */
export const shortId = (id: string): string => id.slice(0, 8);
