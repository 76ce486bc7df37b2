/** Commands that add and remove services. Removal also deletes the service's backends. */
import { A, B, C, IP } from './record';
import { ANY_NETWORK, backendsForget } from '../tables/backend';
import { SERVICE_MAX, STATE_SERVICES } from '../memory/layout';
import { serviceAt, serviceExists, serviceForget, serviceNetwork, servicePut } from '../tables/service';

export const OP_SERVICE_PUT: u32 = 24;
export const OP_SERVICE_DEL: u32 = 25;

export function applyService(op: u32, at: usize): bool {
  const service = load<u32>(at, A);
  const c = load<u32>(at, C);
  if (op == OP_SERVICE_PUT) {
    if (!servicePut(service, load<u32>(at, B), at + IP, c >> 16, c & 0xffff)) return false;
    if (service >= load<u32>(STATE_SERVICES)) store<u32>(STATE_SERVICES, service + 1);
    return true;
  }
  if (op != OP_SERVICE_DEL || service >= SERVICE_MAX) return false;
  if (serviceExists(service)) drop(service);
  return true;
}

function drop(service: u32): void {
  backendsForget(service, ANY_NETWORK);
  serviceForget(service);
}

/** Removes the network's services, and the backends that other services have in the network. */
export function servicesDropNetwork(network: u32): void {
  for (let service: u32 = 0; service < load<u32>(STATE_SERVICES); service++) {
    if (!serviceExists(service)) continue;
    if (serviceNetwork(serviceAt(service)) == network) drop(service);
    else backendsForget(service, network);
  }
}
