/** API route of captures. */
import { defineRoute, named } from '../api/route.ts';
import { captureSchema } from './schemas.ts';

named('Capture', captureSchema);

export const captureApi = {
  read: defineRoute({
    method: 'GET',
    path: '/v1/capture',
    summary:
      'Frames since the last call, each with its network and what became of it; call it several times a second',
    response: captureSchema,
    query: {
      watcher: 'Any text, the same in each call: there is one watcher at a time',
      network: 'Only this network: its name or id',
    },
  }),
};
