/** API routes to join and leave the cluster. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { joinResultSchema } from './schemas.ts';
import type { JoinResult } from './schemas.ts';

named('JoinResult', joinResultSchema);
/** Limits the time of a request, as addresses are tried one after the other. */
const JOIN_MAX = 64;

export const gossipApi = {
  join: defineRoute({
    method: 'POST',
    path: '/v1/join',
    summary: 'Join the cluster through other hosts; each is tried once',
    response: joinResultSchema,
    body: named(
      'JoinRequest',
      z.strictObject({ addresses: z.array(z.string().min(1).max(300)).min(1).max(JOIN_MAX) }),
    ),
  }),
  leave: defineRoute({
    method: 'POST',
    path: '/v1/leave',
    summary: 'Leave the cluster; the daemon keeps running on its own',
    response: named('Empty', z.strictObject({})),
  }),
};

export interface MembershipCommands {
  /** Tries each `HOST[:PORT]` once. */
  join(addresses: readonly string[]): Promise<JoinResult>;
  leave(): Promise<void>;
}

export function gossipRoutes(membership: MembershipCommands): Route[] {
  return [
    route(gossipApi.join, ({ body }) => membership.join(body.addresses)),
    route(gossipApi.leave, async () => {
      await membership.leave();
      return {};
    }),
  ];
}
