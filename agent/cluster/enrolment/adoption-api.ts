/** API routes that close a running cluster. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';

const hostSchema = z.object({
  name: z.string(),
  addr: z.string().optional(),
  fingerprint: z.string().optional(),
  state: z
    .enum(['ready', 'down', 'foreign', 'unverified', 'closing', 'closed'])
    .describe(
      'Before the adoption: ready, down, foreign (does not run overlayd) or unverified (no accepted key). After its start: closing or closed',
    ),
});
export type AdoptedHost = z.infer<typeof hostSchema>;

const adoptionSchema = z.object({
  clusterId: z.string().optional().describe('Absent until the adoption has started'),
  hosts: z.array(hostSchema).describe('Sorted by name, including this host'),
});
export type Adoption = z.infer<typeof adoptionSchema>;

const requestSchema = z.strictObject({
  hosts: z
    .array(z.strictObject({ name: z.string(), fingerprint: z.string() }))
    .describe('The hosts that the operator has confirmed'),
  without: z.array(z.string()).optional().describe('The hosts to exclude'),
  encrypted: z.boolean().optional().describe('Encrypt new networks, unless this is false'),
});
export type AdoptionRequest = z.infer<typeof requestSchema>;

named('Adoption', adoptionSchema);

export const adoptionApi = {
  show: defineRoute({
    method: 'GET',
    path: '/v1/cluster/adoption',
    summary: 'List the hosts that closing the running cluster would admit, or its progress',
    response: adoptionSchema,
  }),
  start: defineRoute({
    method: 'POST',
    path: '/v1/cluster/adoption',
    summary: 'Close the running cluster; each known host must be confirmed or excluded',
    response: adoptionSchema,
    body: named('AdoptionRequest', requestSchema),
  }),
};

export interface AdoptionCommands {
  show(): Adoption;
  /** Changes nothing on a host of a closed cluster. Throws OverlaydError. */
  start(request: AdoptionRequest): Adoption;
}

export function adoptionRoutes(adoption: AdoptionCommands): Route[] {
  return [
    route(adoptionApi.show, () => adoption.show()),
    route(adoptionApi.start, ({ body }) => adoption.start(body)),
  ];
}
