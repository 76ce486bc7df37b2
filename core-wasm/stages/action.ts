/**
 * The Action record: the complete outcome of the decide stage for one frame, and the only instructions that
 * the execute stage gets.
 *
 * The record holds the new MACs, addresses and ports themselves, so a frame can be forwarded from it without
 * a table lookup. Only `rewrites`, `extras` and `connections` are reset between frames. Every other field is
 * valid only if the output or a flag refers to it.
 */
import { HOST_NETWORK, HOST_PORT, STATE_ACTION } from '../memory/layout';
import { REASON_NONE } from '../memory/reason';
import { HOST_MAC, ROUTER_MAC } from '../tables/gateway';
import { Packet, QUOTE_OFFSET, TUPLE_OFFSET, Tuple } from './parse/packet';

/** Deliver the frame to the local port `target`. */
export const OUTPUT_PORT: u32 = 0;
/** Send the frame to the peer `target`, with the VNI of `network`. */
export const OUTPUT_PEER: u32 = 1;
/** Flood the frame in its own network. `target` is a FLOOD_ constant (switch/flood.ts). */
export const OUTPUT_FLOOD: u32 = 2;
/** Answer the frame instead of forwarding it. `target` is a REPLY_ constant. */
export const OUTPUT_REPLY: u32 = 3;
/** The frame is addressed to the core's router and needs no answer. */
export const OUTPUT_CONSUME: u32 = 4;

export const REPLY_ECHO: u32 = 0;
/** An ARP reply or neighbour advertisement for the host that has `sourceMac`. */
export const REPLY_NEIGHBOUR: u32 = 1;
/** An ARP reply or neighbour advertisement for the core's router. */
export const REPLY_ROUTER: u32 = 2;
/** A neighbour advertisement to all nodes, which defends a router address in duplicate address detection. */
export const REPLY_DEFEND: u32 = 3;
/**
 * An ARP reply or neighbour advertisement that leads the packets for an unused address to the router
 * (switch/unused-address.ts).
 */
export const REPLY_UNUSED: u32 = 4;

export const REWRITE_DESTINATION_MAC: u32 = 1;
export const REWRITE_SOURCE_MAC: u32 = 2;
/** Decrement the TTL or hop limit. */
export const REWRITE_TTL: u32 = 4;
/** Replace the addresses and ports with those of `tuple`. */
export const REWRITE_NAT: u32 = 8;
/** Replace the addresses and ports that an ICMP error quotes with those of `quote`. */
export const REWRITE_QUOTE: u32 = 16;
/** Turn the TCP segment into a reset. */
export const REWRITE_RESET: u32 = 32;
/**
 * Turn the TCP segment into an ACK whose number is outside any window. A client that waits for its SYN-ACK
 * answers with a reset, and Linux 5.6 or newer then repeats its first SYN at once.
 */
export const REWRITE_WRONG_ACK: u32 = 64;
/** With REWRITE_NAT: the client's port is replaced by an alias, which policy judges in its place. */
export const REWRITE_ALIAS: u32 = 128;

/** Report the dropped packet to its sender with `icmpError`, from the address of `gateway`. */
export const EXTRA_ICMP_ERROR: u32 = 1;
/** Reject the dropped packet on behalf of its destination, with a TCP reset or an ICMP "port unreachable". */
export const EXTRA_REJECT: u32 = 2;
/** Ask the local ports of `network` for the MAC of the sought address. */
export const EXTRA_SOLICIT: u32 = 4;
/**
 * Generates no frame. The decision holds only for this frame, as when the next hop was taken from a port's
 * binding.
 */
export const EXTRA_PROVISIONAL: u32 = 8;

// The values of `icmpError`. The upper half is the ICMP type and code, and the lower half is the ICMPv6 type
// and code.
export const ADDRESS_UNREACHABLE: u32 = 0x0301_0103;
export const PORT_UNREACHABLE: u32 = 0x0303_0104;
export const PROHIBITED: u32 = 0x030d_0101;
export const TIME_EXCEEDED: u32 = 0x0b00_0300;
export const TOO_BIG: u32 = 0x0304_0200;
/** IPv6 only: the source address is link-local, so a response could not be routed back. */
export const BEYOND_SCOPE: u32 = 0x0000_0102;

@unmanaged
export class Action {
  /** REWRITE_ flags: the changes to make to a forwarded frame. */
  rewrites: u32;
  /** EXTRA_ flags: frames that the core generates because of this frame. */
  extras: u32;
  /** The drop reason, or REASON_NONE. A dropped frame is neither rewritten nor sent, but its `extras` are. */
  reason: u32;
  /** An OUTPUT_ constant. */
  output: u32;
  target: u32;
  /** The network in which the frame leaves. */
  network: u32;
  destinationMac: u64;
  sourceMac: u64;
  /** The IP address that a flooded or generated ARP request or neighbour solicitation asks for. */
  soughtHigh: u64;
  soughtLow: u64;
  /** A row of the gateway table. */
  gateway: usize;
  icmpError: u32;
  /**
   * The number of tracked connections that the frame belongs to. The next two fields describe the last one.
   */
  connections: u32;
  /** A row of the connection tracking table. */
  connection: usize;
  /** True if the container or backend sent the frame, and false if the client did. */
  isReply: bool;
  /**
   * With REWRITE_NAT: the balanced connection whose backend has replaced a virtual IP as the destination,
   * or 0.
   */
  balanced: usize;
  /**
   * With the packet's READ_CONNECTIONS: the rows of tables/policy-connection.ts at the sending and the
   * receiving port, or 0.
   */
  senderConnection: usize;
  receiverConnection: usize;
  /** The ports of these two rows. */
  sender: u32;
  receiver: u32;
  /**
   * With the packet's READ_HAIRPIN: the port of the hairpin flow's client. For a reply, also the MAC that it
   * was to be delivered to.
   */
  client: u32;
  clientMac: u64;

  /** The 5-tuple after NAT. */
  get tuple(): Tuple {
    return changetype<Tuple>(changetype<usize>(this) + TUPLE_OFFSET);
  }

  /** The 5-tuple that an ICMP error quotes after NAT. */
  get quote(): Tuple {
    return changetype<Tuple>(changetype<usize>(this) + QUOTE_OFFSET);
  }
}

/** The core's only Action record. It is valid until the next frame is decided. */
export const ACTION: Action = changetype<Action>(STATE_ACTION);

export function resetAction(action: Action): void {
  action.rewrites = 0;
  action.extras = 0;
  action.connections = 0;
}

/** Records that the frame belongs to a tracked connection. */
export function addConnection(action: Action, row: usize, isReply: bool): void {
  action.connections++;
  action.connection = row;
  action.isReply = isReply;
}

/** Sets the output and returns REASON_NONE, so that a deciding function can return the result. */
export function setOutput(action: Action, output: u32, target: u32): u32 {
  action.output = output;
  action.target = target;
  return REASON_NONE;
}

export function setDestinationMac(action: Action, mac: u64): void {
  action.destinationMac = mac;
  action.rewrites |= REWRITE_DESTINATION_MAC;
}

/** Makes the router's MAC the source of the frame. */
export function setRouterAsSource(action: Action): void {
  action.sourceMac = ROUTER_MAC;
  action.rewrites |= REWRITE_SOURCE_MAC;
}

/** Sends the frame to this host's kernel, and returns REASON_NONE. */
export function toHostLink(action: Action): u32 {
  action.network = HOST_NETWORK;
  setDestinationMac(action, HOST_MAC);
  setRouterAsSource(action);
  return setOutput(action, OUTPUT_PORT, HOST_PORT);
}

export function hasNat(action: Action): bool {
  return (action.rewrites & REWRITE_NAT) != 0;
}

/**
 * The 5-tuple with which the packet would leave, after the NAT that has been decided so far. Requires
 * `parseTuple`.
 */
export function outgoingTuple(packet: Packet, action: Action): Tuple {
  return hasNat(action) ? action.tuple : packet.tuple;
}
