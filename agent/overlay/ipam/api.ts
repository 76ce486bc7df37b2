/** API routes for address ranges. */
import { z } from 'zod';
import { defineRoute, named, route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { nodeSchema } from '../../platform/api/schema.ts';
import type { Addresses } from './interface.ts';
import { dockerRangeSchema, networkRangesSchema, reclaimedSchema } from './schemas.ts';

named('NetworkRanges', networkRangesSchema);
named('DockerRange', dockerRangeSchema);
named('Reclaimed', reclaimedSchema);
const parameters = { name: 'Name or ID of the network' };

export const ipamApi = {
  ranges: defineRoute({
    method: 'GET',
    path: '/v1/networks/:name/ranges',
    summary:
      'List the address ranges of each host in a network, and addresses that are in use outside their host’s ranges',
    response: networkRangesSchema,
    parameters,
  }),
  dockerRange: defineRoute({
    method: 'POST',
    path: '/v1/networks/:name/docker-range',
    summary:
      'Reserve a block of this host’s addresses for Docker’s default IPAM driver. Later calls return the same block',
    response: dockerRangeSchema,
    parameters,
    body: named(
      'DockerRangeRequest',
      z.strictObject({
        size: z
          .int()
          .min(1)
          .max(1 << 24)
          .optional(),
        family: z.union([z.literal(4), z.literal(6)]).optional(),
      }),
    ),
  }),
  reclaim: defineRoute({
    method: 'POST',
    path: '/v1/reclaim',
    summary: 'Take over the addresses of a host that is permanently gone',
    response: z.array(reclaimedSchema),
    body: named('ReclaimRequest', z.strictObject({ host: nodeSchema })),
  }),
};

/** `nameOf` resolves a network, and `checkHost` refuses a former name. Both throw OverlaydError. */
export function ipamRoutes(
  addresses: Pick<Addresses, 'ranges' | 'collisions' | 'dockerRange' | 'reclaim'>,
  nameOf: (nameOrId: string) => string,
  checkHost: (name: string) => void,
): Route[] {
  return [
    route(ipamApi.ranges, ({ parameters: { name: nameOrId = '' } }) => {
      const name = nameOf(nameOrId);
      return { network: name, ranges: addresses.ranges(name), collisions: addresses.collisions(name) };
    }),
    route(ipamApi.dockerRange, async ({ parameters: { name = '' }, body }) => {
      return { ipRange: await addresses.dockerRange(name, body) };
    }),
    route(ipamApi.reclaim, async ({ body }) => {
      checkHost(body.host);
      return (await addresses.reclaim(body.host)).map(({ network, cidrs, refused }) => ({
        network,
        cidrs,
        ...(refused && { refused: { code: refused.code, message: refused.message, hint: refused.hint } }),
      }));
    }),
  ];
}
