/**
 * The command that sends a gratuitous ARP or an unsolicited neighbour advertisement on behalf of a port. It replaces an
 * announcement that the guard dropped before the control thread allowed the address. The frame is processed like any other
 * frame from that port.
 */
import { A, IP } from './record';
import { writeGratuitousArp } from '../formats/arp';
import { bindingMac, bindingOf } from '../tables/binding';
import { fromTap } from '../pipeline/from-tap';
import { TAP_SLOT_BASE } from '../memory/layout';
import { writeUnsolicited } from '../formats/ndp';
import { isMapped } from '../tables/neighbour';
import { portExists } from '../tables/port';
import { VNET_SIZE } from '../formats/vnet';

export const OP_ANNOUNCE: u32 = 21;

export function applyAnnounce(op: u32, at: usize): bool {
  const port = load<u32>(at, A);
  return op == OP_ANNOUNCE && portExists(port) && announce(port, at + IP);
}

/**
 * `ip` points to 16 bytes. No TAP slot may be in use, and the caller must flush the output tables afterwards. Returns false if
 * the port has no binding.
 */
function announce(port: u32, ip: usize): bool {
  const binding = bindingOf(port);
  if (!binding) return false;
  const slot: usize = TAP_SLOT_BASE;
  const frame = slot + VNET_SIZE;
  memory.fill(slot, 0, VNET_SIZE);
  const length = isMapped(load<u64>(ip), load<u64>(ip, 8))
    ? writeGratuitousArp(frame, bindingMac(binding), ip + 12)
    : writeUnsolicited(frame, bindingMac(binding), ip, false);
  fromTap(port, slot, VNET_SIZE + length);
  return true;
}
