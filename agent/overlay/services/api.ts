/** API routes that list the services and container names that this host knows. */
import { z } from 'zod';
import { defineRoute, named } from '../../platform/api/route.ts';
import { serviceSchema } from './schemas.ts';

named('Service', serviceSchema);

export const servicesApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/services',
    summary: 'Service and container names, with their addresses and published ports',
    response: z.array(serviceSchema),
    query: { network: 'Only this network: its name or id' },
  }),
  show: defineRoute({
    method: 'GET',
    path: '/v1/services/:name',
    summary: 'The backends of a name on each network, with the connections from this host',
    response: z.array(serviceSchema),
    parameters: { name: 'A service or container name' },
    query: { network: 'Only this network: its name or id' },
  }),
};
