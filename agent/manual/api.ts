/** API routes of members that Docker does not run. */
import { z } from 'zod';
import { defineRoute, named, route } from '../api/route.ts';
import type { Route } from '../api/route.ts';
import type { Guests } from './machines.ts';

const memberSchema = z.object({
  address: z.string(),
  as: z.string().optional().describe("The machine's own name"),
});
named('ServiceGuest', memberSchema);
const parameters = { name: 'Name of the service' };

export const guestsApi = {
  join: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/join',
    summary: 'Make a machine on this host that Docker does not run a member of a service',
    response: memberSchema,
    parameters,
    body: memberSchema,
  }),
  leave: defineRoute({
    method: 'POST',
    path: '/v1/services/:name/leave',
    summary: 'Undo that',
    response: memberSchema,
    parameters,
    body: memberSchema,
  }),
};

export function guestRoutes(guests: Pick<Guests, 'join' | 'leave'>): Route[] {
  return [
    route(guestsApi.join, ({ parameters: { name = '' }, body }) => {
      guests.join(name, body.address, body.as);
      return body;
    }),
    route(guestsApi.leave, ({ parameters: { name = '' }, body }) => {
      guests.leave(name, body.address);
      return body;
    }),
  ];
}
