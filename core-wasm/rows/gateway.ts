/** Commands that set and remove the gateways of a network. */
import { A, B, FLAGS, IP } from './record';
import { gatewayForget, gatewayPut } from '../tables/gateway';
import { NETWORK_MAX } from '../memory/layout';
import { networkExists } from '../tables/network';

export const OP_GATEWAY_PUT: u32 = 22;
export const OP_GATEWAY_DEL: u32 = 23;

export function applyGateway(op: u32, at: usize): bool {
  const network = load<u32>(at, A);
  if (op == OP_GATEWAY_PUT)
    return networkExists(network) && gatewayPut(network, load<u32>(at, B), at + IP, load<u16>(at, FLAGS));
  if (op != OP_GATEWAY_DEL || network >= NETWORK_MAX) return false;
  gatewayForget(network);
  return true;
}
