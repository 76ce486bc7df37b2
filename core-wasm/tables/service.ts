/**
 * The service table: maps a virtual IP, optionally with a protocol and port, to a list of backends
 * (backend.ts).
 *
 *   u8[16] virtual IP @0 (IPv4-mapped) · u32 network + 1 @16 (0 if free) · u32 protocol << 16 | port @20 (0
 *   is a wildcard) u32 next in the hash chain by full key @24, next in the hash chain by address @28, first
 *   backend @32 (each as index + 1) · u64 total connections @40 · u8[16] client @48 (IPv4-mapped, or all
 *   zeros for every client)
 *
 * A row with a client gives that client its own backends. It replaces the common row of the same virtual IP
 * for all ports, which still counts the client's connections.
 */
import {
  HOST_NETWORK,
  SERVICE_BASE,
  SERVICE_BUCKETS,
  SERVICE_BUCKET_BASE,
  SERVICE_MAX,
  SERVICE_SIZE,
} from '../memory/layout';
import { equal, hash, hashMore } from '../memory/bytes';
import { balancedConnectionsExist } from './connection';
import { gatewayCovers, gatewayOf } from './gateway';
import { isMapped } from './neighbour';
import { NETWORK_SERVICES, networkAt, networkCount, networkExists } from './network';
import { addressTag, backendsTag, invalidate } from './flow-cache/tags';

export const SERVICE_NETWORK: usize = 16;
const PORT: usize = 20;
const NEXT_OF_KEY: usize = 24;
const NEXT_OF_ADDRESS: usize = 28;
export const SERVICE_BACKENDS: usize = 32;
export const SERVICE_CONNECTIONS: usize = 40;
const CLIENT: usize = 48;

/** The prefix fd8e:6f76:6c64::/48, as a little-endian load. */
const VIRTUAL_PREFIX_IPV6: u64 = 0x646c766f8efd;
/** The key for lookups by address alone. No combination of protocol and port has this value. */
const ANY_PORT: u32 = 0xffffffff;
/**
 * Until 0.10.0: both halves of the client of a row with a virtual IP of 0.8.0. No packet has that source. The
 * row stands for all containers that 0.8.0 has started.
 */
const FORMER_CLIENT: u64 = u64.MAX_VALUE;

export function serviceAt(service: u32): usize {
  return SERVICE_BASE + service * SERVICE_SIZE;
}

export function serviceExists(service: u32): bool {
  return service < SERVICE_MAX && load<u32>(serviceAt(service), SERVICE_NETWORK) != 0;
}

export function serviceNetwork(row: usize): u32 {
  return load<u32>(row, SERVICE_NETWORK) - 1;
}

function hasClient(row: usize): bool {
  return (load<u64>(row, CLIENT) | load<u64>(row, CLIENT + 8)) != 0;
}

/** The common row that a client's own row replaces, or else the row itself. */
export function commonService(row: usize): usize {
  if (!hasClient(row)) return row;
  const common = findKey(serviceNetwork(row), load<u64>(row), load<u64>(row, 8), 0, 0, 0);
  return common ? common : row;
}

/** Counts a new connection to the service. */
export function serviceCount(service: usize): void {
  const row = commonService(service);
  store<u64>(row, load<u64>(row, SERVICE_CONNECTIONS) + 1, SERVICE_CONNECTIONS);
}

/**
 * Returns the head of the key's hash chain. Chains by address use another link field, so they get the odd
 * buckets. `client` is the low half of the client's address, or 0.
 */
function listOf(high: u64, low: u64, port: u32, client: u64): usize {
  const pair = (hashMore(hashMore(hash(client ^ (port as u64)), high), low) >> 40) as u32;
  const bucket = (pair << 1) | (port == ANY_PORT ? 1 : 0);
  return SERVICE_BUCKET_BASE + ((bucket & (SERVICE_BUCKETS - 1)) << 2);
}

function hasAddress(row: usize, network: u32, high: u64, low: u64): bool {
  return load<u64>(row, 8) == low && load<u64>(row) == high && serviceNetwork(row) == network;
}

function findKey(network: u32, high: u64, low: u64, port: u32, clientHigh: u64, clientLow: u64): usize {
  let found = load<u32>(listOf(high, low, port, clientLow));
  while (found) {
    const row = serviceAt(found - 1);
    const isClient = load<u64>(row, CLIENT + 8) == clientLow && load<u64>(row, CLIENT) == clientHigh;
    if (isClient && load<u32>(row, PORT) == port && hasAddress(row, network, high, low)) return row;
    found = load<u32>(row, NEXT_OF_KEY);
  }
  return 0;
}

function hasService(network: u32, high: u64, low: u64): bool {
  let found = load<u32>(listOf(high, low, ANY_PORT, 0));
  while (found && !hasAddress(serviceAt(found - 1), network, high, low))
    found = load<u32>(serviceAt(found - 1), NEXT_OF_ADDRESS);
  return found != 0;
}

/** Returns the most specific common service for an address, protocol and port, or 0 if none matches. */
export function serviceFind(network: u32, high: u64, low: u64, protocol: u32, port: u32): usize {
  const kind = protocol << 16;
  let row = findKey(network, high, low, kind | port, 0, 0);
  if (!row) row = findKey(network, high, low, kind, 0, 0);
  if (!row) row = findKey(network, high, low, port, 0, 0);
  return row ? row : findKey(network, high, low, 0, 0, 0);
}

/**
 * Like `serviceFind`, but the client's own row comes first. With `hasFormerRange`, a row of FORMER_CLIENT
 * counts as a common one.
 */
export function serviceFindFor(
  network: u32,
  high: u64,
  low: u64,
  protocol: u32,
  port: u32,
  clientHigh: u64,
  clientLow: u64,
  hasFormerRange: bool,
): usize {
  let row = findKey(network, high, low, 0, clientHigh, clientLow);
  if (!row) row = serviceFind(network, high, low, protocol, port);
  return row || !hasFormerRange ? row : findKey(network, high, low, 0, FORMER_CLIENT, FORMER_CLIENT);
}

/**
 * True for 240.0.0.0/4 and fd8e:6f76:6c64::/48, which contain the virtual IPs of mesh ports. The core never
 * routes a container's packet to these ranges. The virtual IPs of services are in their network's subnet.
 */
export function isVirtualRange(high: u64, low: u64): bool {
  if (isMapped(high, low)) return ((low >> 32) & 0xf0) == 0xf0 && low >> 32 != 0xffffffff;
  return (high & 0xffffffffffff) == VIRTUAL_PREFIX_IPV6;
}

/** True if the network has services, or may still have connections to services that were removed. */
function networkUsesServices(network: u32): bool {
  return load<u32>(networkAt(network), NETWORK_SERVICES) != 0 || balancedConnectionsExist();
}

/**
 * A quick pre-check. If it is false, the caller can skip `isServiceAddress`, which saves some nanoseconds per
 * packet.
 */
export function mayBeService(network: u32, high: u64, low: u64): bool {
  return high != 0 || ((low >> 36) & 15) == 15 || load<u32>(networkAt(network), NETWORK_SERVICES) != 0;
}

/**
 * True if the address belongs to a service, or is in a virtual IP range and outside the network's own subnet.
 */
export function isServiceAddress(network: u32, high: u64, low: u64): bool {
  if (isVirtualRange(high, low)) {
    if (network == HOST_NETWORK) return true;
    const gateway = gatewayOf(network, !isMapped(high, low));
    if (gateway ? !gatewayCovers(gateway, high, low) : networkUsesServices(network)) return true;
  }
  if (load<u32>(networkAt(network), NETWORK_SERVICES) == 0) return false;
  return hasService(network, high, low);
}

function listOfRow(row: usize, port: u32): usize {
  return listOf(load<u64>(row), load<u64>(row, 8), port, port == ANY_PORT ? 0 : load<u64>(row, CLIENT + 8));
}

function link(row: usize, port: u32, next: usize): void {
  const list = listOfRow(row, port);
  store<u32>(row + next, load<u32>(list));
  store<u32>(list, ((row as u32) - SERVICE_BASE) / SERVICE_SIZE + 1);
}

function unlink(row: usize, port: u32, next: usize): void {
  let at = listOfRow(row, port);
  while (serviceAt(load<u32>(at) - 1) != row) at = serviceAt(load<u32>(at) - 1) + next;
  store<u32>(at, load<u32>(row + next));
}

/**
 * Adds or updates a service, and keeps its backends. `ip` and `client` point to 16 bytes. Returns false if an
 * argument is out of range.
 */
export function servicePut(
  service: u32,
  network: u32,
  ip: usize,
  protocol: u32,
  port: u32,
  client: usize,
): bool {
  if (service >= SERVICE_MAX || protocol > 0xff || port > 0xffff) return false;
  if (!networkExists(network) && network != HOST_NETWORK) return false;
  const row = serviceAt(service);
  if (serviceExists(service)) {
    const isSamePort = load<u32>(row, PORT) == ((protocol << 16) | port);
    const isSameClient = equal(row + CLIENT, client, 16);
    if (isSamePort && isSameClient && serviceNetwork(row) == network && equal(row, ip, 16)) return true;
    leave(row);
  }
  store<u64>(row, load<u64>(ip));
  store<u64>(row, load<u64>(ip, 8), 8);
  memory.copy(row + CLIENT, client, 16);
  store<u32>(row, network + 1, SERVICE_NETWORK);
  store<u32>(row, (protocol << 16) | port, PORT);
  link(row, load<u32>(row, PORT), NEXT_OF_KEY);
  link(row, ANY_PORT, NEXT_OF_ADDRESS);
  networkCount(network, NETWORK_SERVICES, 1);
  invalidateService(row);
  return true;
}

function invalidateService(row: usize): void {
  invalidate(addressTag(serviceNetwork(row), load<u64>(row), load<u64>(row, 8)));
  // The client's cached choices may lead to the backends of the common row.
  if (hasClient(row)) invalidate(backendsTag(commonService(row)));
}

function leave(row: usize): void {
  invalidateService(row);
  unlink(row, load<u32>(row, PORT), NEXT_OF_KEY);
  unlink(row, ANY_PORT, NEXT_OF_ADDRESS);
  networkCount(serviceNetwork(row), NETWORK_SERVICES, -1);
}

/** Removes a service. The caller must first remove its backends. */
export function serviceForget(service: u32): void {
  leave(serviceAt(service));
  memory.fill(serviceAt(service), 0, SERVICE_SIZE);
}
