/**
 * Moves the interface of an endpoint into a container's network namespace, configures it there, and inspects
 * it later.
 */
import { addressOf } from '../../../proto/prefix.ts';
import { macText } from '../../../proto/state/values/mac.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { Link } from '../../platform/io/netlink/links.ts';
import type { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { DEFAULT_ROUTES } from '../../platform/io/netlink/rtnetlink.ts';
import { setSourceRoute } from '../../platform/io/netlink/source-route.ts';
import { netlinkError } from '../../platform/io/system-error.ts';
import { findInterface, placeInterface } from '../../overlay/endpoints/container-end.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import { FIRST_SOURCE_TABLE, sourceTableOf } from '../../overlay/gateway/source-routing.ts';
import type { Expectation } from './interface.ts';
import type { AttachmentRecord } from './records.ts';

/**
 * The metric of the routes of a container's first interface; further interfaces get the next free ones.
 * Bridge networks use 0 (CNI) or 100 (Podman), so they keep the default route whichever network is connected
 * first.
 */
const FIRST_METRIC = 200;
const LOOPBACK = 'lo';

/** Throws OverlaydError if an interface other than that of `replaced` has the name. */
export function checkNameIsFree(
  interfaces: RemoteInterfaces,
  { interface: name, netns }: Pick<AttachmentRecord, 'interface' | 'netns'>,
  replaced: Endpoint | undefined,
): void {
  const other = interfaces.list().find((link) => link.name === name);
  if (other === undefined || other.index === (replaced && findInterface(interfaces, replaced))?.index) return;
  throw new OverlaydError('OVL_ENDPOINT_EXISTS', `${netns} already has an interface ${name}`, {
    hint: 'Choose another interface name.',
  });
}

/**
 * Throws OverlaydError. The caller then removes the routing rules, and the endpoint, which takes the
 * interface with its addresses and routes along. `prefixes` are those of the network's egress hosts.
 */
export function configureInterface(
  interfaces: RemoteInterfaces,
  endpoint: Endpoint,
  record: AttachmentRecord,
  { vni, prefixes }: { readonly vni: number; readonly prefixes: readonly string[] },
): void {
  // An attach to another network may have taken the name meanwhile.
  checkNameIsFree(interfaces, record, endpoint);
  const link = placeInterface(interfaces, endpoint, record.interface);
  if (link === undefined) throw missingInterface(record);
  const others = interfaces.list().filter(({ index }) => index !== link.index);
  for (const { cidr } of record.addresses) addAddress(interfaces, link, cidr, record.netns);
  for (const to of record.routes) interfaces.addRoute(link, { to }, FIRST_METRIC);
  // Another driver may take the default route, also later. Replies to external clients must still leave
  // through this interface.
  const needsSourceRoutes =
    record.ports.length + prefixes.length > 0 || others.some(({ name, isUp }) => isUp && name !== LOOPBACK);
  for (const { cidr, gateway } of record.addresses) {
    if (gateway === undefined) continue;
    interfaces.addRoute(link, { to: DEFAULT_ROUTES[ipFamily(gateway)], via: gateway }, FIRST_METRIC);
    if (!needsSourceRoutes) continue;
    const error = setSourceRoute(interfaces.netlink, {
      ip: addressOf(cidr),
      gateway,
      table: sourceTableOf(vni),
      prefixes,
    });
    if (error !== undefined) throw netlinkError('OVL_SOURCE_ROUTE', `cannot add a route for ${cidr}`, error);
  }
}

/** Call this last, because the removal of an attachment does not undo it. Throws OverlaydError. */
export function bringLoopbackUp(interfaces: RemoteInterfaces): void {
  const loopback = interfaces.list().find(({ name }) => name === LOOPBACK);
  if (loopback !== undefined) interfaces.setUp(loopback);
}

function addAddress(interfaces: RemoteInterfaces, link: Link, cidr: string, netns: string): void {
  try {
    interfaces.addAddress(link, cidr);
  } catch (error) {
    const isDenied = error instanceof OverlaydError && error.details['errno'] === 'EACCES';
    if (!isDenied || ipFamily(addressOf(cidr)) === 4) throw error;
    throw new OverlaydError(
      'OVL_NETNS_NO_IPV6',
      `cannot add the address ${cidr}: IPv6 is disabled in ${netns}`,
      {
        hint: 'Set net.ipv6.conf.default.disable_ipv6=0 in the namespace, or use a network without an IPv6 subnet.',
      },
    );
  }
}

/**
 * Throws OverlaydError unless the interface is up, has its name, and is as expected. A guarded interface must
 * also keep its MAC.
 */
export function checkInterface(
  interfaces: RemoteInterfaces,
  endpoint: Endpoint,
  record: AttachmentRecord,
  expected: Expectation & { readonly isGuarded: boolean },
): void {
  const link = findInterface(interfaces, endpoint);
  if (link?.name !== record.interface) throw missingInterface(record);
  if (!link.isUp) throw broken(record, 'is down');
  const mac = macText(link.mac ?? 0);
  if (expected.isGuarded && mac !== record.mac)
    throw broken(
      record,
      `has the MAC ${mac} instead of ${record.mac}, so overlayd drops its frames`,
      'Request the MAC from overlayd, with the capability "mac" or the argument MAC, and restart the container.',
    );
  if (mac !== expected.mac) throw broken(record, `has the MAC ${mac} instead of ${expected.mac}`);
  const present = interfaces.addressesOf(link);
  const lost = expected.ips.find((ip) => !present.includes(ip));
  if (lost !== undefined) throw broken(record, `has lost its address ${lost}`);
  // Another plugin may have moved a route to a table of its own. overlayd's source routes serve only replies.
  const routes = interfaces.defaultRoutesOf(link).filter(({ table }) => table < FIRST_SOURCE_TABLE);
  const unused = expected.gateways.find((gateway) => !routes.some(({ via }) => via === gateway));
  if (unused !== undefined) throw broken(record, `has lost its default route via ${unused}`);
}

/**
 * Whether the container has given its interface a further address, which it can only do with CAP_NET_ADMIN.
 */
export function hasAddedAddress(interfaces: RemoteInterfaces, endpoint: Endpoint): boolean {
  const link = findInterface(interfaces, endpoint);
  return link !== undefined && interfaces.addressesOf(link).some((ip) => !endpoint.ips.includes(ip));
}

function missingInterface(record: AttachmentRecord): OverlaydError {
  return broken(record, 'is missing');
}

function broken(
  { interface: name, netns }: AttachmentRecord,
  problem: string,
  hint = 'Restart the container, or attach the namespace again.',
): OverlaydError {
  return new OverlaydError('OVL_ATTACHMENT_BROKEN', `interface ${name} in ${netns} ${problem}`, { hint });
}
