/** Commands that add and remove FDB entries, which map a MAC to a peer or a local port. */
import { A, B, FLAGS, MAC, isUnicast } from './record';
import {
  FDB_LOCAL,
  FDB_STATIC,
  entryHas,
  fdbFind,
  fdbInsert,
  fdbKey,
  fdbMove,
  fdbRemove,
} from '../tables/fdb';
import { loadMac } from '../memory/bytes';
import { NETWORK_MAX } from '../memory/layout';
import { networkExists } from '../tables/network';
import { peerExists } from '../tables/peer';
import { portExists, portNetwork } from '../tables/port';

export const OP_FDB_PUT: u32 = 9;
export const OP_FDB_DEL: u32 = 10;

export function applyFdb(op: u32, at: usize): bool {
  const network = load<u32>(at, A);
  const mac = loadMac(at + MAC);
  const flags: u32 = load<u16>(at, FLAGS);
  if (op == OP_FDB_PUT) return putRow(network, mac, load<u32>(at, B), flags);
  return op == OP_FDB_DEL && deleteRow(network, mac, flags);
}

function putRow(network: u32, mac: u64, destination: u32, flags: u32): bool {
  if (!networkExists(network) || !isUnicast(mac)) return false;
  const local = (flags & FDB_LOCAL) != 0;
  if (local ? !portExists(destination) || portNetwork(destination) != network : !peerExists(destination))
    return false;
  const kept = flags & (FDB_LOCAL | FDB_STATIC);
  const entry = fdbFind(fdbKey(network, mac));
  if (!entry) return fdbInsert(fdbKey(network, mac), destination, kept) != 0;
  fdbMove(entry, destination, kept);
  return true;
}

/** Removes the entry only if it is local or remote as `flags` says. A missing entry is not an error. */
function deleteRow(network: u32, mac: u64, flags: u32): bool {
  if (network >= NETWORK_MAX) return false;
  const entry = fdbFind(fdbKey(network, mac));
  if (entry && entryHas(entry, FDB_LOCAL) == ((flags & FDB_LOCAL) != 0)) fdbRemove(entry);
  return true;
}
