/**
 * The interface between the control plane and the data path, for both I/O modes (batched FFI calls and
 * node:dgram).
 *
 * The control plane changes tables through idempotent commands, and chooses the small integers that index
 * networks, ports and peers. Learnt local MACs come back as events. Nothing here is called per packet.
 */
import type { CounterName } from './shared/core-abi.ts';
import type { ConnectionFile } from './shared/connection-file.ts';
import type { DropReason } from './shared/core.ts';
import type { Address } from '../../../proto/env.ts';
import type { Watchable } from '../../platform/base/signal.ts';
import type { PortPolicy } from '../../../proto/policy/rows.ts';
import type { SourcePort } from '../../../proto/tunnel/source-port.ts';
import type { RowChange } from '../../../proto/view/rows.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import type { Captures } from './captures.ts';
import type { FlowCache, SavedRows } from './flow-cache.ts';
import type { Policy, VerdictRecord } from './policy.ts';
import type { NewSession, SessionLimit } from './sessions.ts';

export interface OpenedTap {
  readonly name: string;
  readonly mtu: number;
  /** TCP segmentation and checksum offload are on. */
  readonly offload: boolean;
  /** UDP segmentation offload is on (Linux 6.2 and newer). */
  readonly udpOffload: boolean;
  /** True if the TAP already existed, from an earlier run of the daemon or because the user created it. */
  readonly existed: boolean;
}

/** The interface on this host through which the frames of a port pass. A TAP inside a container has none. */
export interface PortInterface {
  /**
   * `veth`: the host end of a container's veth pair. `tap`: the port's TAP, such as that of a network or the
   * host link.
   */
  readonly kind: 'veth' | 'tap';
  readonly name: string;
  readonly index: number;
  /** The index of the port's TAP, which is on this host too. */
  readonly tapIndex: number;
}

/** `before` is undefined for a port that was opened, and `after` for one that is being closed. */
export interface PortInterfaceChange {
  readonly port: number;
  readonly before: PortInterface | undefined;
  readonly after: PortInterface | undefined;
}

/** The source addresses that a port may use: one MAC as a 48-bit number, and at most 16 IP addresses. */
export interface PortBinding {
  readonly mac: number;
  readonly ips: readonly string[];
  /** If true, the addresses are only recorded, and the port may also send from others. */
  readonly isOpen?: boolean;
  /** Until 0.10.0: the port also reaches the services whose `client` is FORMER_CLIENT. */
  readonly hasFormerRange?: boolean;
}

/** Until 0.10.0: the `client` of a service row for all ports with `hasFormerRange`. */
export const FORMER_CLIENT = 'ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff';

/** The event for a frame that the anti-spoofing guard dropped. */
export interface RefusedFrame {
  readonly type: 'refused';
  readonly network: number;
  readonly port: number;
  /** The drop reason, such as `guard-ip`. */
  readonly reason: DropReason;
  readonly mac: number;
  /** The IP address that the frame used or claimed. */
  readonly ip: string | undefined;
  /**
   * Whether the frame claimed the address by ARP or neighbour discovery: `stated` in a request or reply,
   * `announced` unsolicited.
   */
  readonly claim: 'none' | 'stated' | 'announced';
}

export interface TapSpec {
  readonly network: number;
  /** The TAP's port index in the packet core. The caller chooses one that no other TAP uses. */
  readonly port: number;
  readonly name: string;
  readonly mtu: number;
  /** The maximum number of MACs that are learnt on this port. */
  readonly macQuota: number;
  /** Keep the TAP (and so the containers' interfaces) when the process ends. */
  readonly persist: boolean;
  /**
   * True if containers are attached to the TAP as macvlan children. Frames between them are then sent back
   * out of the TAP (vepa mode), and the GSO limit is set on the children. False for the TAP of a single
   * container, which must not receive its own broadcasts and is brought up by the container's runtime.
   */
  readonly reflect: boolean;
  /** The encryption overhead per datagram in bytes. The default is 0. */
  readonly encryptionBytes?: number;
  /**
   * Enables anti-spoofing, and sets the TAP's MAC. The core then drops frames with other source MACs or IP
   * addresses, ARP and neighbour discovery claims for other addresses, router advertisements and DHCP server
   * replies (`guard-mac`, `guard-ip`, `guard-ra`, `guard-dhcp`).
   */
  readonly binding?: PortBinding;
  /**
   * The port's first network policy, which is in force before its first frame. `Policy.setPort` replaces it.
   */
  readonly policy?: PortPolicy | undefined;
  /**
   * If true, the data path fails when the TAP is deleted and cannot be recreated, as it does for the TAPs in
   * DataplaneOptions.
   */
  readonly isNeeded?: boolean;
  /**
   * The path of the network namespace in which to find the TAP after a restart. Only used if `reflect` is
   * false.
   */
  readonly netns?: string;
  /**
   * Set if the container gets a veth pair, and its TAP stays on this host. Only used if `reflect` is false.
   */
  readonly veth?: VethSpec;
  /**
   * If true, the container's frames wait in the TAP's queue over a restart, and until `releaseQueues`.
   * Otherwise the frames of that time are lost. Only used if `reflect` is false.
   */
  readonly keepsQueue?: boolean;
}

export interface VethSpec {
  /** False if the pair may exist from an earlier run or an earlier port. */
  readonly isNew: boolean;
  /** Returns the path of the network namespace that the container end is in now. */
  readonly netns: () => string | undefined;
}

export interface DataplaneOptions {
  /**
   * The I/O mode. "uring" and "read" are the batch mode with and without io_uring for TAPs. "batch" uses
   * io_uring if possible.
   */
  readonly io: 'batch' | 'uring' | 'read' | 'dgram';
  /** The number of threads that forward frames: the packet thread and its assistants. */
  readonly threads: number;
  /** The IPv4 or IPv6 underlay address to bind the data port to. */
  readonly dataPathAddr: string;
  readonly dataPort: number;
  /** TAPs opened at start. If one is deleted, the data path stops. */
  readonly taps: readonly TapSpec[];
  /**
   * The path of the file that holds the connection tracking table, so that connections survive a restart. The
   * connections of network policy are in a second file, whose path has `.policy` appended.
   */
  readonly connectionFile?: string;
  /** Keeps the descriptors of containers' own persistent TAPs open across a restart of the daemon. */
  readonly descriptors?: DescriptorStore;
  /** True if the previous run still forwards, and its TAPs and sockets are among the `descriptors`. */
  readonly isStandby?: boolean;
}

/**
 * A change to one of the core's tables. MACs are 48-bit numbers and IP addresses are text. Repeating a change
 * has no effect.
 */
export type TableChange =
  RowChange | RelayChange | GatewayChange | SubnetChange | ServiceChange | BackendChange | StartChange;

/**
 * While `isStarting` is true, the core drops packets for unknown destinations without a reset or an ICMP
 * error.
 */
export interface StartChange {
  readonly op: 'starting';
  readonly isStarting: boolean;
}

/**
 * Adds or removes the subnet (CIDR) of an overlay network. Packets from encrypted networks to it never go to
 * the host link.
 */
export type SubnetChange =
  | { readonly op: 'subnet-put'; readonly index: number; readonly subnet: string }
  | { readonly op: 'subnet-del'; readonly index: number };

/** Makes this host the gateway for the containers of a network, or removes the gateway. */
export type GatewayChange =
  | {
      readonly op: 'gateway-put';
      readonly network: number;
      /** An IPv4 or IPv6 subnet in CIDR notation. A network can have one gateway per family. */
      readonly subnet: string;
      /** The gateway's address, which must be in the subnet. */
      readonly address: string;
      /**
       * True if the address is reserved for overlayd. Otherwise a machine that holds the address is the
       * gateway.
       */
      readonly isReserved: boolean;
      /** True if the network has outbound access through this host's kernel. */
      readonly hasEgress: boolean;
      /** Limits `hasEgress` to packets from and to the gateway address. */
      readonly isInternal?: boolean;
      /**
       * True if packets are routed to and from other routed networks that have the same encryption setting.
       */
      readonly isRouted?: boolean;
      /**
       * True if the host link may use the addresses of local containers, for hairpin flows. The firewall must
       * keep others from that.
       */
      readonly hasHairpin?: boolean;
    }
  /** Removes the network's IPv4 and IPv6 gateways. */
  | { readonly op: 'gateway-del'; readonly network: number };

/** Adds or removes a service: a virtual IP whose connections are load-balanced over backends on any host. */
export type ServiceChange =
  | {
      readonly op: 'service-put';
      /** The service's index, from 0 to 16,383. The caller chooses it. */
      readonly service: number;
      /**
       * The network of the service's clients. Use `hostLink.network` for clients that arrive through this
       * host's kernel.
       */
      readonly network: number;
      readonly ip: string;
      /** The IP protocol number, or 0 for all protocols. */
      readonly protocol: number;
      /** The destination port, or 0 for all ports. */
      readonly port: number;
      /** The row serves only the client with this address, for all ports, instead of the common row. */
      readonly client?: string;
    }
  /** Also removes the service's backends. */
  | { readonly op: 'service-del'; readonly service: number };

/** Adds or removes a backend of a service. A service without an available backend refuses connections. */
export type BackendChange =
  | {
      readonly op: 'backend-put';
      readonly service: number;
      /**
       * The backend's index within its service, from 0 to 255. All services together can have 65,536
       * backends.
       */
      readonly backend: number;
      readonly network: number;
      readonly ip: string;
      /** The backend's port, or 0 to keep the client's destination port. */
      readonly port: number;
      /** A draining backend keeps its connections but gets no new ones. */
      readonly isDraining: boolean;
      /** A spare backend gets new connections only if no other one takes them. */
      readonly isSpare?: boolean;
    }
  /** Removing a backend ends its connections. */
  | { readonly op: 'backend-del'; readonly service: number; readonly backend: number };

/** Sets the relay through which a peer is reached, or this host's own rate limit as a relay. */
export type RelayChange =
  | {
      readonly op: 'peer-relay';
      readonly peer: number;
      /** The peer index of the relay. It equals `peer` if the path is direct. */
      readonly next: number;
      /** The peer's 24-bit relay id, or 0 if the peer does not support relaying. */
      readonly id: number;
      /** The networks that the peer is attached to, as a bitmap of hashes. */
      readonly networks: number;
    }
  /** The number of datagrams that this host relays per second at most. 0 disables relaying. */
  | { readonly op: 'relay-rate'; readonly perSecond: number };

interface PortAddress {
  readonly network: number;
  readonly port: number;
  readonly mac: number;
  readonly ip: string;
}

/** A handshake message or probe that the core has passed to the main thread. */
export interface Punt {
  readonly ip: string;
  readonly port: number;
  /** The message. A path probe is truncated to its first bytes. */
  readonly bytes: Uint8Array;
  /** The full length of the datagram. */
  readonly length: number;
  /** The peer index of the relay that forwarded the message, or undefined if it came directly. */
  readonly relay: number | undefined;
}

export type DataplaneEvent =
  /** A local MAC appeared. If it moved from another host, `from` is that peer's index. */
  | {
      readonly type: 'mac-learned';
      readonly network: number;
      readonly port: number;
      readonly mac: number;
      readonly from: number | undefined;
    }
  | { readonly type: 'mac-expired'; readonly network: number; readonly port: number; readonly mac: number }
  /** `isSolicited`: the frame was a reply to the router. */
  | ({ readonly type: 'ip-learned'; readonly isSolicited: boolean } & PortAddress)
  /** A local MAC has replied to the router's ARP request or neighbour solicitation. */
  | ({ readonly type: 'ip-confirmed' } & PortAddress)
  /** A machine has claimed the gateway address. The core has dropped a local claim of a reserved address. */
  | ({ readonly type: 'gateway-claimed' } & Omit<PortAddress, 'port'>)
  /** The standby has ended. */
  | { readonly type: 'activated' }
  | { readonly type: 'command-failed'; readonly op: string }
  | RefusedFrame
  /**
   * A handshake message arrived on the data port from a member's address, or possibly from a router's new
   * mapping.
   */
  | {
      readonly type: 'handshake';
      readonly ip: string;
      readonly port: number;
      readonly bytes: Uint8Array;
      readonly relay?: number | undefined;
    }
  /** A relay message (proto/relay) arrived, through the peer `relay` if given. */
  | {
      readonly type: 'relay';
      readonly ip: string;
      readonly port: number;
      readonly bytes: Uint8Array;
      readonly relay: number | undefined;
    }
  /**
   * A path MTU probe or its reply arrived (proto/pmtu). `bytes` is only its start, and `length` its full
   * size.
   */
  | {
      readonly type: 'probe';
      readonly ip: string;
      readonly port: number;
      readonly bytes: Uint8Array;
      readonly length: number;
    }
  /**
   * The response to a probe of the fast path's port arrived (proto/fast-path). `bytes` is the start of its
   * UDP payload.
   */
  | { readonly type: 'fast-path-probe'; readonly ip: string; readonly bytes: Uint8Array }
  /** The first datagram arrived in a session. */
  | { readonly type: 'session-received'; readonly localIndex: number }
  /** A packet thread died with these sessions, so they need a new handshake. */
  | { readonly type: 'sessions-lost'; readonly localIndexes: readonly number[] }
  /** The TAP or the veth pair of a port from `openPort` was deleted. The listener must call `closePort`. */
  | { readonly type: 'tap-gone'; readonly port: number; readonly name: string }
  /**
   * The TAP of a network was deleted, and its port has a new one. The kernel has deleted the macvlan children
   * too.
   */
  | { readonly type: 'tap-recreated'; readonly name: string }
  /**
   * The data path has stopped, because a packet thread could not be restarted or a required TAP could not be
   * recreated.
   */
  | { readonly type: 'failed'; readonly error: Error };

/** The core's counts are missing until the first packet thread has started. */
export type Counts<Name extends string> = Readonly<Partial<Record<Name, number>>>;

export interface DataplaneCounters {
  /** The core's counters by name, and the number of packet threads that were replaced. */
  readonly counters: Counts<CounterName | 'worker-restarts'>;
  /** Drop counts by reason, such as `unknown-vni`. Every reason is present, even if its count is zero. */
  readonly drops: Counts<DropReason>;
}

/** A row of the core's forwarding table. */
export interface FdbRow {
  readonly network: number;
  readonly mac: number;
  readonly local: boolean;
  /** A port index if `local` is true, and a peer index otherwise. */
  readonly destination: number;
  /** Learnt by the data path (local traffic or a static peer), not set by the control plane. */
  readonly learned: boolean;
}

export interface PeerCounters {
  rxFrames: number;
  rxBytes: number;
  txFrames: number;
  txBytes: number;
  /**
   * Advances when the peer is sent unencrypted unicast frames. It wraps at 32 bits, so only a change matters.
   */
  unicastMark: number;
}

export interface HostLinkInfo {
  readonly network: number;
  readonly port: number;
  readonly hostMac: number;
  readonly routerMac: number;
  /** The gateways' IPv6 link-local address, which is derived from the router MAC. */
  readonly routerLinkLocal: string;
}

export interface SentFrame {
  /** The underlay address that the frame would be sent to: the destination host's or a relay's. */
  readonly ip: string;
  readonly vni: number;
  readonly frame: Uint8Array;
}

export interface DryRunOutcome {
  /** The drop reason, if the packet would be dropped. */
  readonly reason?: DropReason;
  /** What the policies of the sending and the receiving port have decided, in that order. */
  readonly verdicts: readonly VerdictRecord[];
  readonly sent: readonly SentFrame[];
  /** The frames that would be written to local ports, including replies to the sender. */
  readonly written: readonly { readonly port: number; readonly frame: Uint8Array }[];
}

/** Shows what would happen to the first packet of a connection, and sends nothing (dry-run.ts). */
export interface DryRun {
  fromPort(port: number, frame: Uint8Array): DryRunOutcome;
  fromPeer(sent: SentFrame, peer: number, isEncrypted: boolean): DryRunOutcome;
}

export interface Dataplane {
  /** The open TAPs, by port index. */
  readonly taps: ReadonlyMap<number, OpenedTap>;
  /** The interfaces on this host of the open ports, by port index. */
  readonly portInterfaces: ReadonlyMap<number, PortInterface>;
  /**
   * Signals after a port was added to the core, and before it is removed. `stop` signals nothing. Listeners
   * must not throw.
   */
  readonly portInterfaceChanges: Watchable<PortInterfaceChange>;
  /**
   * The maximum numbers of ports, of networks, and of IP addresses in one binding. Port `ports` is the punt
   * TAP.
   */
  readonly limits: { readonly ports: number; readonly networks: number; readonly bindingIps: number };
  /**
   * The port and network indexes of the host link (the TAP that leads to this host's kernel), and the MACs at
   * its two ends.
   */
  readonly hostLink: HostLinkInfo;
  /** Describes the I/O mode for the start-up report, such as "batch (FFI, io_uring, TSO, USO, GRO)". */
  readonly ioDescription: string;
  /** True if TAPs are read and written through io_uring. */
  readonly hasUring: boolean;
  /** Describes the encryption implementation for the user. */
  readonly cipherDescription: string;
  /** Queues table changes for the packet thread. They are applied in order. */
  apply(changes: readonly TableChange[]): void;
  /**
   * Tells this host's containers, by gratuitous ARP or neighbour advertisement, that an address has a new
   * MAC.
   */
  announce(network: number, ip: string, mac: number): void;
  /**
   * Opens a TAP and adds its port to the packet thread. The port starts without learnt MACs. On failure it
   * undoes everything and throws OverlaydError.
   */
  openPort(spec: TapSpec): OpenedTap;
  /**
   * Lets the packet thread use the ports with `keepsQueue`, after the table changes so far. Resolves when
   * it does. Ports that are opened later do not wait.
   */
  releaseQueues(): Promise<void>;
  /**
   * Writes a virtio-net header and a frame to the TAP of an open port, without the core. Errors are ignored.
   */
  writeToTap(port: number, bytes: Uint8Array): void;
  /** Changes the binding of an open port, or removes it. Throws OverlaydError. */
  updateBinding(port: number, binding: PortBinding | undefined): void;
  /** Announces an address on the network on behalf of a MAC behind a port. */
  announceFrom(port: number, ip: string, mac: number): void;
  /**
   * Asks a local MAC whether it has an address. Its reply is an `ip-confirmed` event, or a `refused` one. The
   * MAC 0 asks all machines of the network.
   */
  solicit(network: number, ip: string, mac: number): void;
  /** Removes an address that was learnt on a local port, unless another MAC has it by now. */
  forgetIp(network: number, ip: string, mac: number): void;
  /**
   * Removes a port from the packet thread, and closes its descriptor once the thread has released it. The
   * TAP is deleted if it is not persistent or if `removeTap` is true. Its local MACs are reported as expired.
   * The frame and drop totals keep the port's share.
   */
  closePort(port: number, removeTap: boolean): Promise<void>;
  /** Expires a local MAC at once. The MAC is learnt again if it sends a frame. */
  forgetMac(network: number, mac: number): void;
  readonly events: Watchable<DataplaneEvent>;
  /** Signals a few times per second while this host sends frames to other hosts. */
  readonly traffic: Watchable;
  /** Installs a session for receiving. Returns false if the table is full or the index is in use. */
  addSession(session: NewSession): boolean;
  /** Replaces the limit between two frames. */
  limitSession(localIndex: number, vnis: SessionLimit): void;
  /** Uses the session for sending to its peer. */
  useSession(localIndex: number): void;
  removeSession(localIndex: number): void;
  /** Returns the number of datagrams sent in a session, and the highest counter received. */
  sessionCounters(localIndex: number): { readonly encrypted: number; readonly highest: number };
  /**
   * The total of encrypted and decrypted datagrams. While it is unchanged, no session's counters have
   * changed.
   */
  encryptedDatagrams(): number;
  /** Rebinds the sockets to another underlay address of the same family. Throws OverlaydError. */
  setAddress(addr: string): void;
  /** The UDP source ports from which the data path sends. */
  sourcePorts(): readonly number[];
  /**
   * Sends one datagram from the source port whose turn it is. After the last port, one turn is left to the
   * caller's own socket, for which this returns false.
   */
  sendFromSourcePort(turn: number, bytes: Uint8Array, to: Address): boolean;
  /** Sends one datagram with the data port as its source port. Errors are ignored. */
  sendFromDataPort(bytes: Uint8Array, to: Address): void;
  /** Sends one datagram from the port that frames across a router use. Errors are ignored. */
  sendAcrossRouter(bytes: Uint8Array, to: Address): void;
  /** Changes that port, and returns its number. `setAddress` resets it. Throws OverlaydError. */
  setRouterPort(choice: SourcePort): number;
  /**
   * Sets a TAP's MTU. A lower MTU applies to existing macvlan children at once, a higher one only to new
   * children. Throws OverlaydError.
   */
  setTapMtu(port: number, mtu: number): void;
  counters(): DataplaneCounters;
  /** One drop reason or counter of the core, which is much cheaper than all of them. */
  count(name: CounterName | DropReason): number;
  /** Reads the forwarding table. Changes that are still queued are missing. */
  fdb(): FdbRow[];
  /**
   * Reads the forwarding table for a comparison with the control plane. Returns undefined while the packet
   * thread has queued commands, is changing the table, or is being restarted.
   */
  settledFdb(): FdbRow[] | undefined;
  /** The flow cache of the kernel fast path. */
  readonly flowCache: FlowCache;
  readonly connectionFiles: readonly Pick<ConnectionFile, 'problem'>[];
  readonly savedRows: SavedRows;
  /** Network policy: rules, address sets and verdicts. */
  readonly policy: Policy;
  /** Packet capture, for `overlayd capture`. */
  readonly captures: Pick<Captures, 'read'>;
  /**
   * Creates a copy of the packet core that shows what would happen to a packet. `sessionPeers` lists the
   * peers that get an encrypted session in the copy.
   */
  dryRun(sessionPeers: readonly number[]): DryRun;
  /**
   * The number of connections that each service has had on this host since it was added, or since the packet
   * thread's restart. The key is the service's index.
   */
  serviceConnections(): ReadonlyMap<number, number>;
  /** The number of connections from this host's clients to each backend, keyed by "VNI ADDRESS". */
  backendConnections(): ReadonlyMap<string, number>;
  peerCounters(peer: number): PeerCounters;
  /** Returns the longest gap between two loop iterations since the last call, in seconds. */
  takeStallSeconds(): number;
  /** Milliseconds since the last heartbeat of the packet thread. */
  heartbeatAgeMs(): number;
  /** Milliseconds since a packet thread was last restarted, or Infinity if none was. */
  restartAgeMs(): number;
  /** The packet thread's ID in procfs. Undefined while no packet thread runs, or if its ID is unknown. */
  packetThreadId(): number | undefined;
  /** True while the packet thread only fills its tables, because the previous run still forwards. */
  readonly isStandby: boolean;
  /** Ends the standby, if there is one. */
  activate(): void;
  /** Handles a message that the previous run has received in place of this one. */
  handlePunt(punt: Punt): void;
  /**
   * Ends everything but the packet thread, which forwards with its present tables and sessions until
   * `stop`. The only event after this call is `failed`.
   */
  freeze(): void;
  /** After `freeze`, it signals the messages that the core has passed to the main thread. */
  readonly frozenPunts: Watchable<Punt>;
  /** The descriptors of all TAPs and sockets, by the names under which the next run takes them. */
  descriptors(): ReadonlyMap<string, readonly number[]>;
  /** The kind of port from which datagrams leave across a router. */
  routerPort(): SourcePort;
  /**
   * Stops the packet thread and closes all descriptors. Persistent TAPs are kept unless `removeTaps` is
   * true.
   */
  stop(removeTaps: boolean): Promise<void>;
}
