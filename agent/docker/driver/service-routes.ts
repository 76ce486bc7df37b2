/**
 * Routes to the services of a network, for its containers: on its own link, so that services are reached on internal networks too, and by
 * containers on several networks.
 */
import { servicePrefix } from '../../../proto/services/address.ts';
import { ipFamily } from '../../config/address.ts';
import type { EndpointRecord } from './driver-store.ts';

/** Of Docker's: there is no next hop. */
const CONNECTED = 1;

interface StaticRoute {
  readonly Destination: string;
  readonly RouteType: number;
  readonly NextHop: string;
}

/** Those of the endpoint's `servicesVni`. */
export function serviceRoutes({ ips, servicesVni: vni }: EndpointRecord): StaticRoute[] {
  if (vni === undefined) return [];
  const families = new Set(ips.map(ipFamily));
  return Array.from(families, (family) => {
    return { Destination: servicePrefix(vni, family), RouteType: CONNECTED, NextHop: '' };
  });
}

/** Docker starts no container that would get a route twice: two of its networks may have the same prefix. */
export function hasServicePrefix(endpoints: Iterable<EndpointRecord>, sandbox: string, vni: number): boolean {
  return [...endpoints].some(
    (endpoint) =>
      endpoint.sandbox === sandbox &&
      endpoint.servicesVni !== undefined &&
      servicePrefix(endpoint.servicesVni, 4) === servicePrefix(vni, 4),
  );
}
