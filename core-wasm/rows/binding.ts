/** Commands that set and remove port bindings: the MAC and IP addresses that a port may use as its source. */
import { A, B, FLAGS, IP, MAC, isUnicast } from './record';
import { bindingForget, bindingPut, bindingStage } from '../tables/binding';
import { loadMac } from '../memory/bytes';
import { PORT_MAX } from '../memory/layout';

export const OP_BINDING_IP: u32 = 17;
export const OP_BINDING_PUT: u32 = 18;
export const OP_BINDING_DEL: u32 = 19;

export function applyBinding(op: u32, at: usize): bool {
  const port = load<u32>(at, A);
  const b = load<u32>(at, B);
  const mac = loadMac(at + MAC);
  if (op == OP_BINDING_IP) return bindingStage(port, b, at + IP);
  if (op == OP_BINDING_PUT) return isUnicast(mac) && bindingPut(port, mac, b, load<u16>(at, FLAGS));
  if (op != OP_BINDING_DEL || port >= PORT_MAX) return false;
  bindingForget(port);
  return true;
}
