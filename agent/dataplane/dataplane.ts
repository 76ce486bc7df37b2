/**
 * The interface between the control plane and the data path, for both I/O variants (FFI batches in a worker, or
 * node:dgram). Tables change by idempotent rows; indexes (network, port, peer) are small integers chosen by the caller.
 * Nothing here is called per packet. Learnt local MACs arrive as events.
 */
import type { Address } from '../../proto/env.ts';
import type { RowChange } from '../../proto/view/rows.ts';
import type { DescriptorStore } from '../io/descriptor-store.ts';
import type { Captures } from './captures.ts';
import type { NewSession } from './sessions.ts';
import type { Trial } from './trial.ts';

/** An open TAP. */
export interface OpenedTap {
  readonly name: string;
  readonly mtu: number;
  /** TCP segmentation and checksum offload are on. */
  readonly offload: boolean;
  /** UDP segmentation offload is on (Linux 6.2 and newer). */
  readonly udpOffload: boolean;
  /** The TAP existed before: after a restart, or created manually. */
  readonly existed: boolean;
}

/** Allowed senders of a port: one MAC (48 bits) and at most sixteen addresses, textual. */
export interface PortBinding {
  readonly mac: number;
  readonly ips: readonly string[];
  /** Allows other senders too. */
  readonly isOpen?: boolean;
}

/** A frame of a bound port that was dropped. */
export interface RefusedFrame {
  readonly type: 'refused';
  readonly network: number;
  readonly port: number;
  /** Name of the drop counter: `guard-ip`, … */
  readonly reason: string;
  readonly mac: number;
  /** The address that it used. */
  readonly ip: string | undefined;
  /** How it claimed the address by ARP or neighbour discovery: in an answer, in a question, or unsolicited. */
  readonly claim: 'none' | 'stated' | 'announced';
}

export interface TapSpec {
  readonly network: number;
  /** A small integer chosen by the caller, not used by another TAP. */
  readonly port: number;
  readonly name: string;
  readonly mtu: number;
  /** Limit of local MACs learnt behind this port. */
  readonly macQuota: number;
  /** Keep the TAP (and so the containers' interfaces) when the process ends. */
  readonly persist: boolean;
  /**
   * Containers are attached to it as macvlan children: frames between them come back out of it (vepa mode), and the
   * size of super-frames is limited at the children. Off for the interface of a single container, which must not get
   * its own broadcasts back and is brought up by its user.
   */
  readonly reflect: boolean;
  /** Encryption overhead per datagram; default 0. */
  readonly sealBytes?: number;
  /**
   * If set, these frames are dropped: other source MACs or addresses, claims of other addresses by ARP or neighbour
   * discovery, router advertisements, DHCP server answers (`guard-mac`, `guard-ip`, `guard-ra`, `guard-dhcp`). The TAP
   * gets the MAC too.
   */
  readonly binding?: PortBinding;
  /** If it is deleted, the data path stops, as with the TAPs of the options. */
  readonly isNeeded?: boolean;
  /** After a restart: path of the network namespace that the TAP was moved to; for ports that do not reflect. */
  readonly netns?: string;
}

export interface DataplaneOptions {
  /** "uring" and "read" are "batch" with io_uring for TAPs, or without; "batch" chooses. */
  readonly io: 'batch' | 'uring' | 'read' | 'dgram';
  readonly workers: number;
  /** Underlay address to bind, textual IPv4 or IPv6. */
  readonly dataPathAddr: string;
  readonly dataPort: number;
  /** TAPs opened at start. If one is deleted, the data path stops. */
  readonly taps: readonly TapSpec[];
  /** The next run finds connections there that came in by other hosts. */
  readonly flowFile?: string;
  /** Holds the descriptors of persistent TAPs that do not reflect, for the next run. */
  readonly descriptors?: DescriptorStore;
}

/** Table rows. MACs are numbers (48 bits), IPs textual; adding a row twice has no effect. */
export type TableChange =
  RowChange | RelayChange | GatewayChange | SubnetChange | ServiceChange | MemberChange;

/** A subnet of any overlay network in the cluster, as CIDR. Packets from encrypted networks to it never go to the host link. */
export type SubnetChange =
  | { readonly op: 'subnet-put'; readonly index: number; readonly subnet: string }
  | { readonly op: 'subnet-del'; readonly index: number };

/** The router that this host is for the containers of a network (core-wasm/pipeline/route.ts). */
export type GatewayChange =
  | {
      readonly op: 'gateway-put';
      readonly network: number;
      /** CIDR of either family; a network has one row of each. */
      readonly subnet: string;
      /** In the subnet. */
      readonly address: string;
      /** Nobody else may have the address; else a machine that has it is the gateway. */
      readonly isReserved: boolean;
      /** Packets pass between the network and this host's kernel. */
      readonly hasExit: boolean;
      /** Packets pass between the network and all others that are routed and, like it, encrypted or not. */
      readonly isRouted?: boolean;
    }
  /** Removes the rows of both families. */
  | { readonly op: 'gateway-del'; readonly network: number };

/** An address that stands for many containers, on all hosts. */
export type ServiceChange =
  | {
      readonly op: 'service-put';
      /** 0 to 16,383, chosen by the caller. */
      readonly service: number;
      /** Whose containers reach it; that of `hostLink`: clients that come by this host's kernel. */
      readonly network: number;
      readonly ip: string;
      /** IANA's number; 0: all. */
      readonly protocol: number;
      /** 0: all. */
      readonly port: number;
    }
  /** Removes its members, too. */
  | { readonly op: 'service-del'; readonly service: number };

/** A container among which a service's connections are shared. Without any that takes them, they are refused. */
export type MemberChange =
  | {
      readonly op: 'member-put';
      readonly service: number;
      /** 0 to 255, within the service. All services have 65,536 at most. */
      readonly member: number;
      readonly network: number;
      readonly ip: string;
      /** 0: the one that the client asked for. */
      readonly port: number;
      /** It keeps its connections and gets no new ones. */
      readonly isDraining: boolean;
    }
  /** Its connections end. */
  | { readonly op: 'member-del'; readonly service: number; readonly member: number };

/** How peers take part in relaying (core-wasm/stages/relay.ts), and this host's limit as a relay. */
export type RelayChange =
  | {
      readonly op: 'peer-relay';
      readonly peer: number;
      /** The relay through which it is reached; itself: direct. */
      readonly next: number;
      /** 24 bits; 0: no relaying. */
      readonly id: number;
      /** The networks that it is in, as bits of a hash. */
      readonly networks: number;
    }
  /** Datagrams a second; 0: none. */
  | { readonly op: 'relay-rate'; readonly perSecond: number };

export type DataplaneEvent =
  /** A local MAC appeared, or moved here from peer `from` (undefined: it was unknown). */
  | {
      readonly type: 'mac-learned';
      readonly network: number;
      readonly port: number;
      readonly mac: number;
      readonly from: number | undefined;
    }
  | { readonly type: 'mac-expired'; readonly network: number; readonly port: number; readonly mac: number }
  | {
      readonly type: 'ip-learned';
      readonly network: number;
      readonly port: number;
      readonly mac: number;
      readonly ip: string;
    }
  | { readonly type: 'command-failed'; readonly op: string }
  | RefusedFrame
  /** A handshake message arrived on the data port from a member's address. */
  | { readonly type: 'handshake'; readonly ip: string; readonly port: number; readonly bytes: Uint8Array }
  /** A relay message (proto/relay) arrived, through the peer `relay` if given. */
  | {
      readonly type: 'relay';
      readonly ip: string;
      readonly port: number;
      readonly bytes: Uint8Array;
      readonly relay: number | undefined;
    }
  /** A path probe or its answer arrived (proto/pmtu): its first bytes and its length. */
  | {
      readonly type: 'probe';
      readonly ip: string;
      readonly port: number;
      readonly bytes: Uint8Array;
      readonly length: number;
    }
  /** The first datagram arrived in a session. */
  | { readonly type: 'session-heard'; readonly localIndex: number }
  /** Sessions that were lost with a worker and must be set up again. */
  | { readonly type: 'sessions-lost'; readonly localIndexes: readonly number[] }
  /** The interface of a port from `openPort` was deleted. Call closePort. */
  | { readonly type: 'tap-gone'; readonly port: number; readonly name: string }
  /** A worker could not be restarted, or a TAP of the options was deleted. The data path has stopped. */
  | { readonly type: 'failed'; readonly error: Error };

export interface DataplaneCounters {
  /** Names as the core's COUNTER_ constants, lower-case with dashes: `from-tap`, `to-tap-bytes`, … */
  readonly counters: Readonly<Record<string, number>>;
  /** Names as the core's REASON_ constants: `unknown-vni`, … All reasons, zero or not. */
  readonly drops: Readonly<Record<string, number>>;
}

/** A row of the core's forwarding table. */
export interface FdbRow {
  readonly network: number;
  readonly mac: number;
  readonly local: boolean;
  /** Port index when local, else peer index. */
  readonly destination: number;
  /** Learnt by the data path (local traffic or a static peer), not set by the control plane. */
  readonly learned: boolean;
}

/** Connections of clients on this host, and of those that came in by it. */
export interface ServiceFlows {
  /** Now; of UDP those that were used in the last minutes. */
  readonly open: number;
  /** Since the service is known here; it begins anew when a worker does. */
  readonly total: number;
}

export interface HostLinkPlace {
  readonly network: number;
  readonly port: number;
  readonly hostMac: number;
  readonly routerMac: number;
  /** The link-local address of gateways, which follows from their MAC. */
  readonly routerLinkLocal: string;
}

export interface Dataplane {
  /** TAPs open now, by port. */
  readonly taps: ReadonlyMap<number, OpenedTap>;
  /** Limits of port and network indexes. */
  readonly limits: { readonly ports: number; readonly networks: number; readonly bindingIps: number };
  /** Where a TAP is opened that leads to this host's own kernel, and the MACs at its two ends, 48 bits. */
  readonly hostLink: HostLinkPlace;
  /** The I/O path for the start-up report: "batch (FFI, io_uring, TSO, USO, GRO)". */
  readonly ioDescription: string;
  /** TAPs are read and written by io_uring. */
  readonly hasUring: boolean;
  /** The encryption engine, for people. */
  readonly cipherDescription: string;
  /** Queues rows for every worker, in order. */
  apply(changes: readonly TableChange[]): void;
  /** Announces to this host's endpoints that an address has another MAC. */
  announce(network: number, ip: string, mac: number): void;
  /**
   * Opens a TAP and adds its port to every worker. Throws OverlaydError and then leaves nothing behind. Learnt MACs and
   * all counters of the port start at zero.
   */
  openPort(spec: TapSpec): OpenedTap;
  /** Changes the binding of an open port, or removes it. Throws OverlaydError. */
  updateBinding(port: number, binding: PortBinding | undefined): void;
  /** Announces an address on the network on behalf of a bound port. */
  announceFrom(port: number, ip: string): void;
  /**
   * Removes a port from every worker, and closes its descriptors when none uses them any more. The interface is deleted
   * if it is not persistent, or with `removeTap`. Its local MACs are reported as expired. Counters of frames and drops
   * are totals and keep the port's share.
   */
  closePort(port: number, removeTap: boolean): Promise<void>;
  /** Expires a local MAC that is certainly gone. It is learnt again if it sends. */
  forgetMac(network: number, mac: number): void;
  onEvent(listener: (event: DataplaneEvent) => void): void;
  /** Calls the listener a few times a second while frames go to other hosts. */
  onTraffic(listener: () => void): void;
  /** Installs a session for receiving. Returns false if the table is full or the index is in use. */
  addSession(session: NewSession): boolean;
  /** Uses the session for sending to its peer. */
  useSession(localIndex: number): void;
  removeSession(localIndex: number): void;
  /** Datagrams encrypted in a session so far, and the highest counter received. */
  sessionCounters(localIndex: number): { readonly sealed: number; readonly highest: number };
  /** Encrypted and decrypted ones together: while it stays the same, so do the counters of all sessions. */
  sealedDatagrams(): number;
  /** Changes the underlay address, within the same family. Throws OverlaydError. */
  setAddress(addr: string): void;
  /** Source ports of its datagrams. */
  sourcePorts(): readonly number[];
  /** Sends one datagram from the data port itself. It may be lost. */
  sendFromDataPort(bytes: Uint8Array, to: Address): void;
  /**
   * Sets a TAP's MTU. A lower one applies to existing children at once, a higher one to new children only. Throws
   * OverlaydError.
   */
  setTapMtu(port: number, mtu: number): void;
  counters(): DataplaneCounters;
  /** Reads the core's table: for `fdb`, audits and resynchronisation after lost events. */
  fdb(): FdbRow[];
  /** Frames as they pass. */
  readonly captures: Pick<Captures, 'read'>;
  /** Tells what would become of a packet. `sealed`: peers with an encrypted session. */
  trial(sealed: readonly number[]): Trial;
  /** By service index. Cheap enough for each request and scrape: counted at most once a second. */
  serviceFlows(): ReadonlyMap<number, ServiceFlows>;
  /** Connections of clients here to services, by `VNI ADDRESS` of the container that has them. */
  memberFlows(): ReadonlyMap<string, number>;
  peerCounters(peer: number): { rxFrames: number; rxBytes: number; txFrames: number; txBytes: number };
  /** Longest pause between two loop iterations since the last call, seconds. */
  takeStallSeconds(): number;
  /** Milliseconds since the last heartbeat of the slowest worker. */
  heartbeatAgeMs(): number;
  /** Time since a worker was last restarted; Infinity if none was. */
  restartAgeMs(): number;
  /** Stops the workers and closes descriptors; TAPs stay when persistent unless `removeTaps`. */
  stop(removeTaps: boolean): Promise<void>;
}
