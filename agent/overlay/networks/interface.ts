/**
 * Interface of networks to the rest of the daemon: the definitions that the cluster shares.
 *
 * Every host knows all definitions, but is attached to a network only while it has an endpoint or a TAP on
 * it. All functions throw OverlaydError and then leave nothing behind.
 */
import type { NetworkDetail } from './schemas.ts';
import type { Watchable } from '../../platform/base/signal.ts';

export interface NetworkDefinition {
  /** 32 hex digits, chosen at creation, the same on every host. */
  readonly id: string;
  readonly name: string;
  readonly vni: number;
  readonly subnet?: string;
  readonly subnet6?: string;
  readonly gateway?: string;
  readonly gateway6?: string;
  readonly mtu: number;
  readonly encrypted: boolean;
  /** Internal network: no external connectivity. */
  readonly internal: boolean;
  readonly labels: Readonly<Record<string, string>>;
  /** The host that created it; empty for networks from configurations. */
  readonly createdBy: string;
}

/** Missing values are chosen, or taken from the existing network. */
export interface NetworkSpec {
  readonly name: string;
  readonly subnet?: string;
  readonly subnet6?: string;
  /** A new network gets an IPv4 subnet also if only `subnet6` is given. */
  readonly isDualStack?: boolean;
  readonly vni?: number;
  readonly gateway?: string;
  readonly gateway6?: string;
  readonly mtu?: number;
  readonly encrypted?: boolean;
  readonly internal?: boolean;
  /** Options are labels, as `requestLabels` writes them. */
  readonly labels?: Readonly<Record<string, string>>;
  /** The options are a runtime's copy of a removed network. The copy may have missed an update. */
  readonly isRestored?: boolean;
}

/** Whether Docker on this host has a network. */
export type DockerState = NonNullable<NetworkDetail['docker']>;

export interface RemovalOptions {
  /** Without this, a network is not removed while any host has endpoints on it. */
  readonly force: boolean;
  /** The network was created before its labels were known, so its successor may have less protection. */
  readonly isProvisional?: boolean;
}

export interface Networks {
  /** The list of networks has changed. */
  readonly changed: Watchable;
  /** One network for each name, sorted by name. */
  list(): readonly NetworkDefinition[];
  find(nameOrId: string): NetworkDefinition | undefined;
  /** Whether the network was removed, on this or another host, rather than being unknown. */
  isGone(id: string): boolean;
  /** The subnets that hosts use outside the overlay, which an automatic subnet must avoid. */
  reservedSubnets(): readonly string[];
  /**
   * The prefixes that this host reaches outside the overlay, which an automatic subnet avoids where it can.
   */
  routedPrefixes(): readonly string[];
  /** Returns an existing network of this name if it is equal; otherwise throws and names the differences. */
  create(spec: NetworkSpec): Promise<NetworkDefinition>;
  /**
   * Notes that this host's operator has named these subnets for networks (own-subnets.ts). `create` does so
   * itself.
   */
  confirmSubnets(subnets: readonly string[]): void;
  remove(nameOrId: string, options: RemovalOptions): Promise<void>;
}
