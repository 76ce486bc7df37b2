/** Commands that add and remove the IP-to-MAC entries from which the core answers ARP and neighbour discovery. */
import { A, B, FLAGS, IP, MAC, isUnicast } from './record';
import { loadMac } from '../memory/bytes';
import { NETWORK_MAX } from '../memory/layout';
import { networkExists } from '../tables/network';
import { portExists, portNetwork } from '../tables/port';
import {
  NEIGHBOUR_LOCAL,
  NEIGHBOUR_ROUTER,
  NEIGHBOUR_STALE,
  neighbourFind,
  neighbourInsert,
  neighbourIsLocal,
  neighbourIsRouter,
  neighbourMac,
  neighbourRemove,
  neighbourSet,
} from '../tables/neighbour';

export const OP_NEIGHBOUR_PUT: u32 = 11;
export const OP_NEIGHBOUR_DEL: u32 = 12;

export function applyNeighbour(op: u32, at: usize): bool {
  const network = load<u32>(at, A);
  const mac = loadMac(at + MAC);
  if (op == OP_NEIGHBOUR_PUT && load<u16>(at, FLAGS) & NEIGHBOUR_LOCAL) {
    return putLocal(network, at + IP, mac, load<u32>(at, B));
  }
  if (op == OP_NEIGHBOUR_PUT) {
    return putNeighbour(network, at + IP, mac, (load<u16>(at, FLAGS) as u32) & NEIGHBOUR_STALE);
  }
  return op == OP_NEIGHBOUR_DEL && deleteNeighbour(network, at + IP, mac);
}

function putNeighbour(network: u32, ip: usize, mac: u64, flags: u32): bool {
  if (!networkExists(network) || !isUnicast(mac)) return false;
  const high = load<u64>(ip);
  const low = load<u64>(ip, 8);
  const entry = neighbourFind(network, high, low);
  if (!entry) return neighbourInsert(network, high, low, mac, flags, 0);
  // If the MAC is unchanged, keep the router flag that was learnt from its traffic.
  const isSame = !neighbourIsLocal(entry) && neighbourMac(entry) == mac;
  neighbourSet(entry, mac, isSame && neighbourIsRouter(entry) ? flags | NEIGHBOUR_ROUTER : flags, 0);
  return true;
}

/** Adds an address that another worker has learnt on a port, as if this worker had learnt it. */
function putLocal(network: u32, ip: usize, mac: u64, port: u32): bool {
  if (!networkExists(network) || !isUnicast(mac)) return false;
  if (!portExists(port) || portNetwork(port) != network) return false;
  const high = load<u64>(ip);
  const low = load<u64>(ip, 8);
  const entry = neighbourFind(network, high, low);
  if (!entry) return neighbourInsert(network, high, low, mac, NEIGHBOUR_LOCAL, port);
  if (neighbourIsLocal(entry)) neighbourSet(entry, mac, NEIGHBOUR_LOCAL, port);
  return true;
}

/** Removes a remote entry if it has this MAC, or any MAC if `mac` is 0. Locally snooped entries are kept. */
function deleteNeighbour(network: u32, ip: usize, mac: u64): bool {
  if (network >= NETWORK_MAX) return false;
  const entry = neighbourFind(network, load<u64>(ip), load<u64>(ip, 8));
  if (entry && !neighbourIsLocal(entry) && (mac == 0 || neighbourMac(entry) == mac)) neighbourRemove(entry);
  return true;
}
