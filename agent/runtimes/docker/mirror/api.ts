/** The route that removes the Docker networks that overlayd created. */
import { z } from 'zod';
import { defineRoute, named } from '../../../platform/api/route.ts';

export const mirrorApi = {
  cleanUp: defineRoute({
    method: 'DELETE',
    path: '/v1/docker/networks',
    summary:
      'Remove the unused Docker networks that overlayd created on this host, and create none until the daemon restarts',
    response: named(
      'DockerCleanup',
      z.object({
        removed: z.array(z.string()),
        inUse: z.array(z.string()).describe('Networks that were kept, because running containers use them'),
      }),
    ),
  }),
};
