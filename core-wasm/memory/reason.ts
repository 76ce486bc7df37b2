/**
 * Why a frame was dropped: one number per reason, the index of its u64 in the drop block.
 *
 * The host enumerates the REASON_ exports and derives the names (`unknown-vni`), so adding a constant here is all it takes
 * for a reason to appear in status and metrics. The comment above it is its line in docs/troubleshooting.md, for operators:
 * cause and, where there is one, cure. `npm run docs` renews that page.
 */
// The frame went on; never counted.
export const REASON_NONE: u32 = 0;

/** Shorter than the headers it must have, or cut off by the kernel. */
export const REASON_TRUNCATED: u32 = 1;
/** Longer than any Ethernet frame that a TAP may pass on. */
export const REASON_OVERSIZE: u32 = 2;
/** The offload request of the sender's kernel (virtio-net header) does not fit the frame. */
export const REASON_BAD_OFFLOAD: u32 = 3;
/** The source MAC is a multicast address or all zeros. */
export const REASON_BAD_SOURCE: u32 = 4;
/** Sent to 01:80:c2:00:00:0x, such as spanning tree or LLDP, which a bridge must not forward (IEEE 802.1Q 8.6.3). */
export const REASON_LINK_LOCAL: u32 = 5;

/** From a TAP that is being opened or closed. */
export const REASON_NO_PORT: u32 = 6;
/** An ARP packet whose sender MAC differs from that of its Ethernet header. */
export const REASON_ARP_MISMATCH: u32 = 7;
/** The source MAC is configured for a static peer. Remove it there, or give the container another MAC. */
export const REASON_SOURCE_PINNED: u32 = 8;
/** More MACs than one TAP may have: 8,192, or 16 for a container of the Docker driver. */
export const REASON_MAC_QUOTA: u32 = 9;
/** More than 1,000 new MACs a second from one TAP. */
export const REASON_LEARN_RATE: u32 = 10;
/** The forwarding table has no room for another MAC. */
export const REASON_FDB_FULL: u32 = 11;
/** The destination is behind the TAP that the frame came from. */
export const REASON_SAME_PORT: u32 = 12;
/** More than 1,000 frames a second from one TAP to MACs that no host has announced, or from one container in search of addresses that nobody has. */
export const REASON_UNKNOWN_RATE: u32 = 13;
/** Broadcast, multicast or unknown MAC, and no other host or container is on the network. Normal on the first host. */
export const REASON_NO_DESTINATION: u32 = 14;
/** To a host that has just left. */
export const REASON_NO_PEER: u32 = 15;
/** Larger than the path to the host carries (`overlayd peers -o wide`), and cannot be cut. The sender gets an ICMP error where the standards allow one. */
export const REASON_TOO_BIG: u32 = 16;
/** The queue of packets to other hosts was full. */
export const REASON_TX_FULL: u32 = 17;
/** The queue of frames to TAPs was full. */
export const REASON_OUT_FULL: u32 = 18;

/** From an address that is no member of the cluster and no static peer. */
export const REASON_NOT_A_MEMBER: u32 = 19;
/** Not VXLAN: the header carries no network identifier. */
export const REASON_BAD_VXLAN: u32 = 20;
/** Of a network that this host takes no part in. Normal for a moment after the last container left. */
export const REASON_UNKNOWN_VNI: u32 = 21;
/** The destination is on a third host: frames are never forwarded from one host to another. Normal for a moment after a container moved. */
export const REASON_SPLIT_HORIZON: u32 = 22;

// Reported back by the I/O loop through txFailed and outFailed.
/** The kernel refused to send the packet, for example for lack of a route. */
export const REASON_SEND_FAILED: u32 = 23;
/** The socket's send buffer was full. */
export const REASON_SEND_BUSY: u32 = 24;
/** The kernel refused to write the frame to the TAP, for example because its interface is down. */
export const REASON_WRITE_FAILED: u32 = 25;
/** The TAP's queue was full. */
export const REASON_WRITE_BUSY: u32 = 26;

/** No encrypted session with the other host yet. `overlayd peers` says why. */
export const REASON_NO_SESSION: u32 = 27;
/** Decryption failed: changed on the way, or forged. */
export const REASON_BAD_SEAL: u32 = 28;
/** An encrypted packet that was received before, or is too old to tell. */
export const REASON_REPLAY: u32 = 29;
/** A frame in clear of a network that is encrypted here. If it came from a member, two hosts define the network differently: see `overlayd doctor`. */
export const REASON_CLEAR_REFUSED: u32 = 30;
/** An encrypted frame of a network that is not encrypted here: two hosts define the network differently. See `overlayd doctor`. */
export const REASON_SEALED_REFUSED: u32 = 31;
/** More handshake messages and path probes than overlayd processes. */
export const REASON_PUNT_RATE: u32 = 32;

/** More than 10,000 broadcast and multicast frames a second from one TAP. */
export const REASON_STORM_LIMIT: u32 = 33;

// A bound port sent what is not its own (guard-bound.ts).
/** A container of the Docker driver used another MAC than its own. */
export const REASON_GUARD_MAC: u32 = 34;
/** A container of the Docker driver used or claimed an IP address that is not its own. */
export const REASON_GUARD_IP: u32 = 35;
/** A container of the Docker driver acted as an IPv6 router: advertisements, redirects, and packets that may hide them. */
export const REASON_GUARD_RA: u32 = 36;
/** A container of the Docker driver acted as a DHCP server. */
export const REASON_GUARD_DHCP: u32 = 37;

/** Being processed when the packet core failed; its worker was replaced. Please report it, with the log. */
export const REASON_TRAPPED: u32 = 38;

/** ARP without any address, as Docker 28 and 29 send it when a container with an IPAM plugin starts. */
export const REASON_ARP_NO_ADDRESS: u32 = 39;

// Relaying (relay.ts).
/** To or from a host that is not a member, does not support relaying, or has the same relay id as another member. */
export const REASON_RELAY_UNKNOWN: u32 = 40;
/** This host does not relay (`--relay off`), or the two hosts have no network in common. */
export const REASON_RELAY_REFUSED: u32 = 41;
/** The destination is the sender, or this host reaches it through another relay. */
export const REASON_RELAY_LOOP: u32 = 42;
/** Above the number of datagrams that this host relays in a second. */
export const REASON_RELAY_RATE: u32 = 43;

// Gateways (route.ts).
/** From the MAC of overlayd's gateways, or claiming the IP address of one, or of a service. */
export const REASON_GUARD_GATEWAY: u32 = 44;
/** The gateway has no route for the packet: no container has the address, the two networks are not both routed, only one of them is encrypted, or the network has no outbound access. `overlayd explain` names the cause. */
export const REASON_NOT_ROUTED: u32 = 45;
/** More than 10,000 new connections a second that came to one container by other hosts, or went from one client to services. */
export const REASON_FLOW_RATE: u32 = 46;

// Services (serve.ts).
/** To a service, or port of one, that has no container to take connections. The client is refused at once. */
export const REASON_NO_MEMBER: u32 = 47;
/** The table of connections has no room for another one of this client to a service. Those that stand go on. */
export const REASON_FLOWS_FULL: u32 = 48;
/** A container of a service refused a connection, as when it is about to stop. The client repeats it and gets another container. */
export const REASON_MEMBER_REFUSED: u32 = 49;
/** The container that had a connection to a service is gone. The client is told by a reset. */
export const REASON_MEMBER_GONE: u32 = 50;
/** A client opened two connections by two hosts, with the same port of its own, and the service gave both to one container. It repeats the second, which then goes to another one. */
export const REASON_PORTS_IN_USE: u32 = 51;

/** A router in the underlay marked the packet as congested, but the inner packet does not use ECN, so its sender can only notice a loss (RFC 6040). */
export const REASON_CONGESTION: u32 = 52;

/** Number of reasons; one above the last. */
export const REASONS: u32 = 53;
