/** The API route behind `overlayd capture`. */
import { defineRoute, named } from '../../platform/api/route.ts';
import { captureSchema } from './schemas.ts';

named('Capture', captureSchema);

export const captureApi = {
  read: defineRoute({
    method: 'GET',
    path: '/v1/capture',
    summary:
      'Read the frames captured since the last call, with their networks and drop reasons; poll several times per second',
    response: captureSchema,
    query: {
      watcher:
        'Any text that identifies the client and is the same in each call. Only one client can capture at a time',
      network: 'Capture only the network with this name or id',
    },
  }),
};
