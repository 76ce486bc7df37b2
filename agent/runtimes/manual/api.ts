/** The API routes of `overlayd services join` and `leave`. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { preferSchema } from '../../overlay/endpoints/prefer-option.ts';
import type { Machines } from './machines.ts';

const machineSchema = z.object({
  address: z.string(),
  as: z.string().optional().describe("The machine's own name"),
  prefer: preferSchema,
});
named('ServiceGuest', machineSchema);
const parameters = { name: 'Name of the service' };

export const machinesApi = {
  join: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/join',
    summary: 'Add a machine on this host that Docker does not manage as a backend of a service',
    response: machineSchema,
    parameters,
    body: machineSchema,
  }),
  leave: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/leave',
    summary: 'Remove such a machine from a service',
    response: machineSchema,
    parameters,
    body: machineSchema,
  }),
};

export function machineRoutes(machines: Pick<Machines, 'join' | 'leave'>): Route[] {
  return [
    route(machinesApi.join, async ({ parameters: { name = '' }, body }) => {
      await machines.join(name, body.address, body.as, body.prefer);
      return body;
    }),
    route(machinesApi.leave, async ({ parameters: { name = '' }, body }) => {
      await machines.leave(name, body.address);
      return body;
    }),
  ];
}
