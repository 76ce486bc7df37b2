/** API route of names and published ports. */
import { z } from 'zod';
import { defineRoute, named } from '../api/route.ts';
import { serviceSchema } from './schemas.ts';

named('Service', serviceSchema);

export const servicesApi = {
  list: defineRoute({
    method: 'GET',
    path: '/v1/services',
    summary: 'Names that containers find each other by, and published ports',
    response: z.array(serviceSchema),
    query: { network: 'Only this network: its name or id' },
  }),
  show: defineRoute({
    method: 'GET',
    path: '/v1/services/:name',
    summary: 'What a name stands for on each network, with connections from this host',
    response: z.array(serviceSchema),
    parameters: { name: 'A name of containers' },
    query: { network: 'Only this network: its name or id' },
  }),
};
