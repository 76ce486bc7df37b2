/** The API route that returns the daemon's current configuration. */
import { z } from 'zod';
import { defineRoute, named } from '../platform/api/route.ts';

const settingSchema = z.object({
  key: z.string(),
  value: z.unknown().describe('The value as it was specified; for a default, its description'),
  from: z.string().describe('A flag, a variable, file and line, or "default"'),
});

named('Setting', settingSchema);

export const configApi = {
  show: defineRoute({
    method: 'GET',
    path: '/v1/config',
    summary: 'The configuration that the daemon runs with, and where each value came from',
    response: z.array(settingSchema),
  }),
};
