/** Commands that add and remove networks. Removal also deletes the FDB entries, neighbours, flood list, gateways and services. */
import { A, B, FLAGS } from './record';
import { fdbDropNetwork } from '../tables/fdb';
import { floodClear } from '../tables/flood';
import { gatewayForget } from '../tables/gateway';
import { NETWORK_MAX } from '../memory/layout';
import { neighbourDropNetwork } from '../tables/neighbour';
import {
  NETWORK_FDB_ROWS,
  NETWORK_NEIGHBOUR_ROWS,
  networkAt,
  networkExists,
  networkForget,
  networkPut,
} from '../tables/network';
import { servicesDropNetwork } from './service';

export const OP_NETWORK_PUT: u32 = 1;
export const OP_NETWORK_DEL: u32 = 2;

export function applyNetwork(op: u32, at: usize): bool {
  const network = load<u32>(at, A);
  if (op == OP_NETWORK_PUT) return networkPut(network, load<u32>(at, B), load<u16>(at, FLAGS));
  return op == OP_NETWORK_DEL && dropNetwork(network);
}

function dropNetwork(network: u32): bool {
  if (network >= NETWORK_MAX) return false;
  if (!networkExists(network)) return true;
  const at = networkAt(network);
  fdbDropNetwork(network, load<u32>(at, NETWORK_FDB_ROWS));
  neighbourDropNetwork(network, load<u32>(at, NETWORK_NEIGHBOUR_ROWS));
  floodClear(network);
  gatewayForget(network);
  servicesDropNetwork(network);
  networkForget(network);
  return true;
}
