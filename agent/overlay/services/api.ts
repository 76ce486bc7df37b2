/**
 * API routes that list the services and container names that this host knows, and that drain its containers.
 * agent/commands/draining handles the latter, and its client.ts shows their order.
 */
import { z } from 'zod';
import { defineRoute, named } from '../../platform/api/route.ts';
import { serviceSchema } from './schemas.ts';

named('Service', serviceSchema);

const containers = z
  .array(z.string().min(1).max(4_096))
  .max(1_024)
  .describe('Containers of this host, by full ID, name or endpoint ID');
const containersSchema = named('DrainContainers', z.object({ containers }));
const unconfirmed = z.array(z.string()).describe('The live hosts that have not confirmed in time');

const localBackendSchema = named(
  'LocalBackend',
  z.object({ container: z.string(), endpoint: z.string().describe('The ID of its endpoint') }),
);
const replacementsSchema = named(
  'DrainReplacements',
  z.object({
    containers: containers.describe('Those of the containers that are running'),
    unserved: z
      .array(
        z.object({
          network: z.string(),
          name: z.string(),
          hasOthers: z.boolean().describe('The name has other backends on live hosts, but none serves'),
        }),
      )
      .describe('The names that would lose their last serving backend'),
    unconfirmed,
  }),
);
const confirmationSchema = named(
  'DrainConfirmation',
  z.object({
    unconfirmed,
    hasProxies: z.boolean().describe('A program may be reading the containers through discovery'),
  }),
);
const watchSchema = named(
  'DrainWatch',
  z.object({
    containers,
    resets: z.boolean().describe('Also reset each connection when it is between two requests'),
  }),
);
const connectionsSchema = named(
  'DrainConnections',
  z.object({
    open: z.int().describe('The connections that were open during the last second'),
    unobserved: z.array(z.string()).describe('The containers whose connections cannot be read'),
  }),
);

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
  localBackends: defineRoute({
    method: 'GET',
    path: '/v1/draining/backends/:name',
    summary: 'The containers of this host that have a name or an alias',
    response: z.array(localBackendSchema),
    parameters: { name: 'A service or container name' },
    query: { network: 'Only this network: its name or id' },
  }),
  replacements: defineRoute({
    method: 'POST',
    path: '/v1/draining/replacements',
    skipsWrites: true,
    summary: 'Find the backends that would replace containers, and wait until all live hosts know them',
    body: containersSchema,
    response: replacementsSchema,
  }),
  drain: defineRoute({
    method: 'POST',
    path: '/v1/draining/start',
    summary:
      'Give containers no new connections until they stop. A full ID may be that of a container that has not started yet, which stays drained until it is resumed',
    body: containersSchema,
    response: containersSchema,
  }),
  resume: defineRoute({
    method: 'POST',
    path: '/v1/draining/undo',
    summary: 'Give drained containers new connections again',
    body: containersSchema,
    response: containersSchema,
  }),
  confirm: defineRoute({
    method: 'POST',
    path: '/v1/draining/confirm',
    skipsWrites: true,
    summary: 'Wait until all live hosts know whether containers serve',
    body: containersSchema,
    response: confirmationSchema,
  }),
  connections: defineRoute({
    method: 'POST',
    path: '/v1/draining/connections',
    skipsWrites: true,
    summary: 'Watch the inbound TCP connections of drained containers for the next five seconds',
    body: watchSchema,
    response: connectionsSchema,
  }),
};
