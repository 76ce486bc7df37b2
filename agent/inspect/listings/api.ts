/** API routes that list the containers and services of the whole cluster. */
import { defineRoute, named } from '../../platform/api/route.ts';
import { containerListingSchema, gapSchema, serviceListingSchema } from './schemas.ts';

named('ListingGap', gapSchema);
named('ContainerListing', containerListingSchema);
named('ServiceListing', serviceListingSchema);
const network = 'Only this network, by name or ID';

export const listingsApi = {
  containers: defineRoute({
    method: 'GET',
    path: '/v1/cluster/containers',
    summary:
      'List the containers of all hosts. Other hosts are queried for networks that this host is not attached to',
    response: containerListingSchema,
    query: {
      network,
      host: 'Only this host',
      names: 'Only these names, IP or MAC addresses, separated by commas',
    },
  }),
  services: defineRoute({
    method: 'GET',
    path: '/v1/cluster/services',
    summary:
      'List the service and container names of all hosts. Other hosts are queried for networks that this host is not attached to',
    response: serviceListingSchema,
    query: { network, name: 'Only this name, with connections from this host' },
  }),
};
