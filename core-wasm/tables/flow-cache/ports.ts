/**
 * The kernel interface of each port, for the flow cache. Frames from and to a port without an interface are
 * never cached.
 *
 *   u32 interface index @0 (0: none) · u32 TO_VETH or TO_TAP @4 · u32 index of the port's TAP @8
 */
import { CACHE_PORT_BASE } from '../../memory/layout';
import { invalidate, portTag } from './tags';

const KIND: usize = 4;
const TAP: usize = 8;

function rowAt(port: u32): usize {
  return CACHE_PORT_BASE + (port << 4);
}

export function portIfindex(port: u32): u32 {
  return load<u32>(rowAt(port));
}

export function portInterfaceKind(port: u32): u32 {
  return load<u32>(rowAt(port), KIND);
}

export function portTapIfindex(port: u32): u32 {
  return load<u32>(rowAt(port), TAP);
}

export function portSetInterface(port: u32, ifindex: u32, kind: u32, tapIfindex: u32): void {
  if (portIfindex(port) == ifindex && portInterfaceKind(port) == kind && portTapIfindex(port) == tapIfindex)
    return;
  invalidate(portTag(port));
  store<u32>(rowAt(port), ifindex);
  store<u32>(rowAt(port), kind, KIND);
  store<u32>(rowAt(port), tapIfindex, TAP);
}
