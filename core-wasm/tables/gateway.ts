/**
 * Gateways: the router that this host is for the containers of a network. One row a network and address family.
 *
 *   u32 flags @0 · u64[2] mask @8 · u64[2] address @24: halves as in neighbour.ts, IPv4 mapped. The other bytes belong to
 *   gateway-holder.ts.
 *
 * All hosts have the same MAC as routers, so a container keeps its gateway wherever it runs. Subnets with an exit must not
 * overlap each other, nor may routed ones: who puts the rows sees to that.
 */
import { GATEWAY_BASE, GATEWAY_SIZE, HOST_PORT, NETWORK_MAX, STATE_GATEWAYS } from '../memory/layout';
import { isMapped } from './neighbour';
import { NETWORK_GATEWAYS, NO_NETWORK, networkAt } from './network';
import { portExists } from './port';

/** Both MACs begin with these 16 bits. */
export const ROUTER_MAC_HIGH: u32 = 0x024f;
export const ROUTER_MAC_LOW: u32 = 0x56000001;
/** Of this host's kernel on the host link. */
export const HOST_MAC_LOW: u32 = 0x56000002;
export const ROUTER_MAC: u64 = 0x024f56000001;
export const HOST_MAC: u64 = 0x024f56000002;
/** The last four bytes of the router's MAC, as a little-endian load sees them: all that ordinary frames pay for it. */
export const ROUTER_END: u32 = 0x01000056;

/** Packets pass between the network and this host's kernel. */
export const GATEWAY_EGRESS: u32 = 1;
/** The address is kept for us; else a machine that has it is the gateway. */
export const GATEWAY_RESERVED: u32 = 2;
/** Packets pass between the network and all others that have this flag. */
export const GATEWAY_ROUTED: u32 = 4;
const GATEWAY_USED: u32 = 0x8000;

const MASK: usize = 8;
const ADDRESS: usize = 24;
export const MAPPED_BITS: u32 = 96;

function rowAt(network: u32, isIpv6: bool): usize {
  return GATEWAY_BASE + (network + (isIpv6 ? NETWORK_MAX : 0)) * GATEWAY_SIZE;
}

/** The network has a gateway of either family. */
export function networkHasGateway(network: u32): bool {
  return load<u32>(networkAt(network), NETWORK_GATEWAYS) != 0;
}

/** The network's row, or 0. */
export function gatewayOf(network: u32, isIpv6: bool): usize {
  const row = rowAt(network, isIpv6);
  return load<u32>(row) ? row : 0;
}

export function gatewayHigh(row: usize): u64 {
  return load<u64>(row, ADDRESS);
}

export function gatewayLow(row: usize): u64 {
  return load<u64>(row, ADDRESS + 8);
}

export function gatewayHas(row: usize, flag: u32): bool {
  return (load<u32>(row) & flag) != 0;
}

/** It may reach this host's kernel, and that is there. */
export function gatewayHasEgress(row: usize): bool {
  return gatewayHas(row, GATEWAY_EGRESS) && portExists(HOST_PORT);
}

/** The address, given as two halves, is in the network's subnet. */
export function gatewayCovers(row: usize, high: u64, low: u64): bool {
  const differs =
    ((high ^ gatewayHigh(row)) & load<u64>(row, MASK)) | ((low ^ gatewayLow(row)) & load<u64>(row, MASK + 8));
  return differs == 0;
}

/** Which network has the address that was looked up last in its subnet, of those that are routed, and of those with an exit; or NO_NETWORK. */
export let routedNetwork: u32 = NO_NETWORK;
export let egressNetwork: u32 = NO_NETWORK;
let lastHigh: u64 = 0;
let lastLow: u64 = 0;

/** All rows are looked at, so the result is kept for packets that come in runs. */
export function findNetworks(isIpv6: bool, high: u64, low: u64): void {
  if (high == lastHigh && low == lastLow) return;
  lastHigh = high;
  lastLow = low;
  routedNetwork = NO_NETWORK;
  egressNetwork = NO_NETWORK;
  // Backwards, so that the first one stays.
  for (let network = load<u32>(STATE_GATEWAYS); network-- != 0;) {
    const row = rowAt(network, isIpv6);
    if (!gatewayCovers(row, high, low)) continue;
    if (gatewayHas(row, GATEWAY_ROUTED)) routedNetwork = network;
    if (gatewayHas(row, GATEWAY_EGRESS)) egressNetwork = network;
  }
}

/** `::`, which is no packet's destination. */
function forgetLast(): void {
  lastHigh = 0;
  lastLow = 0;
}

/** The address has 16 bytes, and `prefix` bits of its own family that are its subnet's. False: out of range. */
export function gatewayPut(network: u32, prefix: u32, address: usize, flags: u32): bool {
  const high = load<u64>(address);
  const low = load<u64>(address, 8);
  const isIpv6 = !isMapped(high, low);
  if (network >= NETWORK_MAX || prefix == 0 || prefix > (isIpv6 ? 128 : 32)) return false;
  const bits = isIpv6 ? prefix : prefix + MAPPED_BITS;
  forgetLast();
  const row = rowAt(network, isIpv6);
  // Rows are put again and again. What is known about the holder stays valid while the address and its reservation do.
  const isSameAddress = high == gatewayHigh(row) && low == gatewayLow(row);
  if (!isSameAddress || (load<u32>(row) ^ flags) & GATEWAY_RESERVED) memory.fill(row, 0, GATEWAY_SIZE);
  store<u32>(row, (flags & (GATEWAY_EGRESS | GATEWAY_RESERVED | GATEWAY_ROUTED)) | GATEWAY_USED);
  store<u64>(row, maskOf(min(bits, 64)), MASK);
  store<u64>(row, maskOf(bits > 64 ? bits - 64 : 0), MASK + 8);
  store<u64>(row, high, ADDRESS);
  store<u64>(row, low, ADDRESS + 8);
  store<u32>(networkAt(network), 1, NETWORK_GATEWAYS);
  if (network >= load<u32>(STATE_GATEWAYS)) store<u32>(STATE_GATEWAYS, network + 1);
  return true;
}

/** The first `bits` of eight bytes, as a little-endian load sees them. */
export function maskOf(bits: u32): u64 {
  return bits ? bswap<u64>((-1 as u64) << ((64 - bits) as u64)) : 0;
}

/** Removes the rows of both families. */
export function gatewayForget(network: u32): void {
  forgetLast();
  memory.fill(rowAt(network, false), 0, GATEWAY_SIZE);
  memory.fill(rowAt(network, true), 0, GATEWAY_SIZE);
  store<u32>(networkAt(network), 0, NETWORK_GATEWAYS);
  let end = load<u32>(STATE_GATEWAYS);
  while (end && !networkHasGateway(end - 1)) end--;
  store<u32>(STATE_GATEWAYS, end);
}
