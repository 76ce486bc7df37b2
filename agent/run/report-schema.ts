/** The interface between `overlayd run` and the started daemon. */
import type { RunConfig } from '../platform/config/run-config.ts';
import type { FastPathStatus } from '../datapath/fast-path/schemas.ts';
import type { ClusterInfo, NewInvitation } from '../cluster/enrolment/schemas.ts';
import type { GossipEncryption } from '../cluster/keyring/schemas.ts';

export interface StartupNetwork {
  readonly name: string;
  readonly vni: number;
  readonly tap: string;
  readonly tapExisted: boolean;
  readonly mtu: number;
  readonly subnet: string | undefined;
  readonly subnet6?: string | undefined;
  readonly gateway: string | undefined;
  readonly ipRange: string | undefined;
  readonly encrypted: boolean;
}

/** The report that is printed once, when the daemon has started. */
export interface StartupReport {
  readonly node: string;
  readonly version: string;
  readonly advertiseAddr: string;
  readonly dataPathAddr: string;
  /** The two addresses are then those in the LAN. */
  readonly behindRouter?: true;
  readonly gossipPort: number;
  readonly dataPort: number;
  /** The I/O mode as text, such as "batch (FFI, io_uring, TSO, USO, GRO)". */
  readonly io: string;
  readonly workers: number;
  readonly fastPath: FastPathStatus;
  /** The cipher implementation as text; undefined without an encrypted network. */
  readonly encryption: string | undefined;
  readonly socket: string;
  /** The Docker driver's name and socket; undefined where there is none. */
  readonly dockerDriver: { readonly name: string; readonly path: string } | undefined;
  /** `IP:PORT`, undefined when off. */
  readonly metricsAddr: string | undefined;
  readonly seeds: readonly string[];
  readonly cluster: ClusterInfo;
  readonly gossipEncryption: GossipEncryption;
  readonly networks: readonly StartupNetwork[];
  /** Problems of the configuration, each with its fix. */
  readonly warnings: readonly string[];
}

/** The steps of a daemon that hands over; see handover/frozen-run.ts. */
export interface Handover {
  readonly leaseSeconds: number;
  freeze(): Promise<void>;
  forward(cancelled?: Promise<unknown>): Promise<void>;
}

/** A started daemon. */
export interface Daemon {
  report(): StartupReport;
  /** Creates an invitation if this run has created the cluster. */
  firstInvitation(): Promise<NewInvitation | undefined>;
  /** Milliseconds since the last heartbeat of the packet loop. */
  heartbeatAgeMs(): number;
  /** What `/readyz` answers. */
  isReady(): boolean;
  /** The current configuration, including reloads. */
  config(): RunConfig;
  /** Applies all reloadable settings or none. The caller has already refused changes of other settings. */
  reload(config: RunConfig): Promise<void>;
  stop(options: { readonly removeTaps: boolean }): Promise<void>;
  /** The alternative to `stop`. Undefined if this host must not go on forwarding. */
  handover(): Handover | undefined;
  /**
   * Resolves when the daemon can no longer do its work (a packet thread died, a socket failed), or with a
   * RestartRequest.
   */
  readonly failed: Promise<Error>;
}
