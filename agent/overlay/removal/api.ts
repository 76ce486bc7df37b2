/** API routes that remove a host from the cluster permanently. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { nodeSchema } from '../../platform/api/schema.ts';
import { revokeResultSchema } from '../../cluster/identity/schemas.ts';
import type { RevokeResult } from '../../cluster/identity/schemas.ts';

const removalSchema = z.object({
  ranges: z
    .array(
      z.object({
        network: z.string(),
        backupHost: z.string().optional(),
        waitsFor: z
          .array(z.string())
          .optional()
          .describe('The absent members that pause the clean-up. It continues by itself later'),
      }),
    )
    .describe('The networks in which the host still owns addresses, and the host that has to take them over'),
  oldKeyOn: z
    .array(z.string())
    .optional()
    .describe('In a closed cluster: the live hosts that still accept a gossip key from before the removal'),
  warnings: z.array(z.string()).optional().describe('One for each network that names it as an egress host'),
});
export type Removal = z.infer<typeof removalSchema>;

export const removalApi = {
  remove: defineRoute({
    method: 'POST',
    path: '/v1/removals',
    summary: 'Remove a host permanently: revoke its key, free its address ranges, and replace the gossip key',
    response: revokeResultSchema,
    body: named(
      'RemovalRequest',
      z.strictObject({
        name: nodeSchema,
        andInvited: z.boolean().optional(),
        force: z.boolean().optional().describe('Also remove the last permanent host'),
      }),
    ),
  }),
  progress: defineRoute({
    method: 'GET',
    path: '/v1/removals/:name',
    summary: 'Show what remains to be done for the removal of a host',
    response: named('Removal', removalSchema),
    parameters: { name: 'Name of the host' },
  }),
};

export interface RemovalCommands {
  /** Can be repeated. Only `force` removes the last permanent host. Throws OverlaydError. */
  remove(name: string, andInvited: boolean, force: boolean): RevokeResult;
  progress(name: string): Removal;
}

export function removalRoutes(removals: RemovalCommands): Route[] {
  return [
    route(removalApi.remove, ({ body }) =>
      removals.remove(body.name, body.andInvited ?? false, body.force ?? false),
    ),
    route(removalApi.progress, ({ parameters: { name = '' } }) => removals.progress(name)),
  ];
}
