/** Finds the interface of an endpoint in its container's network namespace, and moves a new one there. */
import { parseMac } from '../../../proto/state/values/mac.ts';
import { findHostEnd } from '../../platform/io/tap/endpoint-veth.ts';
import { readLink } from '../../platform/io/netlink/links.ts';
import type { Link } from '../../platform/io/netlink/links.ts';
import type { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { endpointAlias } from '../../platform/io/tap/tap-ownership.ts';
import { containerInterfaceOf, tapOf } from './endpoint.ts';
import type { Endpoint } from './endpoint.ts';

/**
 * Finds the endpoint's interface by its alias, which stays when the container renames the interface. Throws
 * OverlaydError.
 */
export function findInterface(interfaces: RemoteInterfaces, endpoint: Endpoint): Link | undefined {
  const alias = endpointAlias(tapOf(endpoint)!);
  return interfaces.list().find((link) => link.alias === alias);
}

/**
 * Whether the container needs a new interface, because the one that it had cannot be opened again. Throws
 * OverlaydError.
 */
export function isInterfaceLost(interfaces: RemoteInterfaces, endpoint: Endpoint): boolean {
  if (endpoint.isRecreating === true) return true;
  if (endpoint.hasVeth === true) return findHostEnd(tapOf(endpoint)!) === undefined;
  // The TAPs of the first release have no alias.
  const mac = parseMac(endpoint.mac);
  const hasTap = interfaces.list().some((link) => link.tap !== undefined && link.mac === mac);
  return !hasTap && findInterface(interfaces, endpoint) === undefined;
}

/**
 * Moves the interface into the namespace, names it and brings it up. Returns undefined if it is missing.
 * Throws OverlaydError.
 */
export function placeInterface(
  interfaces: RemoteInterfaces,
  endpoint: Endpoint,
  name: string,
): Link | undefined {
  const onHost = readLink(containerInterfaceOf(endpoint)!);
  if (onHost !== undefined) interfaces.moveIn(onHost);
  const link = findInterface(interfaces, endpoint);
  if (link === undefined) return undefined;
  interfaces.rename(link, name);
  interfaces.raiseNeighbourProbes(link);
  interfaces.setUp(link);
  return link;
}
