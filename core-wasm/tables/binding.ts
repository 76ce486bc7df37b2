/**
 * Port bindings for anti-spoofing: the one MAC and the few IP addresses that a port may use as its source. A
 * port without a binding may use any.
 *
 *   u64 MAC @0 · u64 low half of the MAC's link-local address @8 · u32 flags @16 · u32 number of
 *   addresses @20 u8[16][16] addresses (IPv4-mapped) @24 · u8[16][16] staged addresses @280
 *
 * A binding is replaced atomically: its addresses are staged one by one, and `bindingPut` activates them
 * together.
 */
import { BINDING_BASE, BINDING_IPS, BINDING_SIZE, PORT_MAX } from '../memory/layout';
import { LINK_LOCAL_HIGH, linkLocalOf } from '../formats/ipv6';
import { equal } from '../memory/bytes';
import { invalidate, portTag } from './flow-cache/tags';
import { noteDeparture } from './lost-backends';

const LINK_LOCAL: usize = 8;
const FLAGS: usize = 16;
const ADDRESSES: usize = 20;
const FIRST: usize = 24;
const READY: usize = 280;

/** The binding only records the port's addresses. The port's traffic is not filtered. */
export const BINDING_UNGUARDED: u32 = 1;
/** Until 0.10.0: the container also reaches the service rows of FORMER_CLIENT (service.ts). */
export const BINDING_FORMER_RANGE: u32 = 2;
const BINDING_USED: u32 = 0x8000;

function bindingAt(port: u32): usize {
  return BINDING_BASE + port * BINDING_SIZE;
}

/** Returns the port's binding, or 0 if it has none. */
export function bindingOf(port: u32): usize {
  const at = bindingAt(port);
  return load<u32>(at, FLAGS) ? at : 0;
}

export function bindingIsUnguarded(binding: usize): bool {
  return (load<u32>(binding, FLAGS) & BINDING_UNGUARDED) != 0;
}

export function portHasFormerRange(port: u32): bool {
  return port < PORT_MAX && (load<u32>(bindingAt(port), FLAGS) & BINDING_FORMER_RANGE) != 0;
}

export function bindingMac(binding: usize): u64 {
  return load<u64>(binding);
}

/** Points to the 16 bytes of one of the binding's addresses, or is 0 after the last one. */
export function bindingAddress(binding: usize, place: u32): usize {
  return place < load<u32>(binding, ADDRESSES) ? binding + FIRST + (place << 4) : 0;
}

/** True if the port may use the IP address as its source. */
export function bindingHas(binding: usize, high: u64, low: u64): bool {
  const count = load<u32>(binding, ADDRESSES);
  for (let i: u32 = 0; i < count; i++) {
    const at = binding + FIRST + (i << 4);
    if (load<u64>(at, 8) == low && load<u64>(at) == high) return true;
  }
  return high == LINK_LOCAL_HIGH && low == load<u64>(binding, LINK_LOCAL);
}

/** Stages an address for the next `bindingPut`. Returns false if an argument is out of range. */
export function bindingStage(port: u32, place: u32, ip: usize): bool {
  if (port >= PORT_MAX || place >= BINDING_IPS) return false;
  const at = bindingAt(port) + READY + (place << 4);
  store<u64>(at, load<u64>(ip));
  store<u64>(at, load<u64>(ip, 8), 8);
  return true;
}

/** Binds the port to a MAC and to the first `count` staged addresses. The port need not exist yet. */
export function bindingPut(port: u32, mac: u64, count: u32, flags: u32): bool {
  if (port >= PORT_MAX || count > BINDING_IPS) return false;
  const at = bindingAt(port);
  const kept = (flags & (BINDING_UNGUARDED | BINDING_FORMER_RANGE)) | BINDING_USED;
  const hasSameAddresses = load<u32>(at, ADDRESSES) == count && equal(at + FIRST, at + READY, count << 4);
  if (!hasSameAddresses || bindingMac(at) != mac || load<u32>(at, FLAGS) != kept) invalidate(portTag(port));
  store<u64>(at, mac);
  store<u64>(at, linkLocalOf(mac), LINK_LOCAL);
  memory.copy(at + FIRST, at + READY, count << 4);
  store<u32>(at, count, ADDRESSES);
  store<u32>(at, kept, FLAGS);
  return true;
}

export function bindingForget(port: u32): void {
  // A hairpin flow has found its client through the binding.
  if (bindingOf(port)) invalidate(portTag(port));
  for (let place: u32 = 0; bindingAddress(bindingAt(port), place); place++)
    noteDeparture(bindingAddress(bindingAt(port), place));
  memory.fill(bindingAt(port), 0, BINDING_SIZE);
}
