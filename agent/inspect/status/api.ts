/** API routes for the state of this host and its peers. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import { sortBy } from '../../platform/base/sort-by.ts';
import type { Route } from '../../platform/api/route.ts';
import { peerSchema, pingSchema, statusSchema } from './schemas.ts';
import type { Peer, Ping, Status } from './schemas.ts';

named('Status', statusSchema);
named('Peer', peerSchema);
named('Ping', pingSchema);

export const statusApi = {
  status: defineRoute({
    method: 'GET',
    path: '/v1/status',
    summary: 'Summary of the daemon',
    response: statusSchema,
  }),
  peers: defineRoute({
    method: 'GET',
    path: '/v1/peers',
    summary: 'All known hosts except this one',
    response: z.array(peerSchema),
  }),
  ping: defineRoute({
    method: 'POST',
    path: '/v1/peers/:name/ping',
    skipsWrites: true,
    summary: 'Ping a host once, over the data path and over gossip',
    response: pingSchema,
    parameters: { name: 'Name or address of the host' },
  }),
};

export interface StatusReaders {
  status(): Status;
  peers(): readonly Peer[];
  /** Throws OverlaydError. */
  ping(nameOrAddress: string): Promise<Ping>;
}

export function statusRoutes(view: StatusReaders): Route[] {
  return [
    route(statusApi.status, () => view.status()),
    route(statusApi.peers, () => sortBy(view.peers(), ({ name }) => name)),
    route(statusApi.ping, ({ parameters: { name = '' } }) => view.ping(name)),
  ];
}
