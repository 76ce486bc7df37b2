/** Commands that add and remove the backends of services. */
import { A, B, C, D, FLAGS, IP } from './record';
import { backendForget, backendPut } from '../tables/backend';
import { networkExists } from '../tables/network';
import { SERVICE_MAX } from '../memory/layout';
import { serviceExists } from '../tables/service';

export const OP_BACKEND_PUT: u32 = 26;
export const OP_BACKEND_DEL: u32 = 27;

export function applyBackend(op: u32, at: usize): bool {
  const service = load<u32>(at, A);
  const backend = load<u32>(at, B);
  const network = load<u32>(at, C);
  if (op == OP_BACKEND_PUT) {
    if (!serviceExists(service) || !networkExists(network)) return false;
    return backendPut(service, backend, network, at + IP, load<u32>(at, D), load<u16>(at, FLAGS));
  }
  if (op != OP_BACKEND_DEL || service >= SERVICE_MAX) return false;
  backendForget(service, backend);
  return true;
}
