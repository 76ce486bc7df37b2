/** API routes for the findings of this daemon and of the others. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { withCauses } from '../../platform/base/findings/causes.ts';
import { findingSchema } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';

named('Finding', findingSchema);
const sharedFindingSchema = findingSchema.extend({
  hosts: z.array(z.string()).describe('The hosts that have this finding'),
});
export type SharedFinding = z.infer<typeof sharedFindingSchema>;
named('SharedFinding', sharedFindingSchema);

export const doctorApi = {
  findings: defineRoute({
    method: 'GET',
    path: '/v1/doctor',
    summary: 'Problems that the daemon finds in itself and its environment, each with its fix',
    response: z.array(findingSchema),
  }),
  others: defineRoute({
    method: 'POST',
    path: '/v1/doctor/others',
    skipsWrites: true,
    summary: 'Ask all other hosts for their findings, for up to 100 s. Nothing is changed',
    response: z.array(sharedFindingSchema),
  }),
};

export function doctorRoutes(findings: () => Promise<Finding[]>): Route[] {
  return [route(doctorApi.findings, async () => withCauses(await findings()))];
}
