/** What the page shows, as JSON. */
import type { Finding } from '../base/finding.ts';
import type { Peer, Status } from '../status/schemas.ts';

export interface Listed<T> {
  readonly total: number;
  /** Those that the search matches. */
  readonly found: number;
  readonly rows: readonly T[];
}

export interface HostRow {
  readonly name: string;
  readonly isSelf?: true;
  readonly address?: string;
  readonly state: Peer['state'];
  /** ISO 8601. */
  readonly downSince?: string;
  /** The direct path is blocked. No traffic passes unless there is a `relay`. */
  readonly blocked?: NonNullable<Peer['blocked']>;
  readonly rttMs?: number;
  /** Share of lost path probes, 0 to 1. */
  readonly loss?: number;
  /** Bytes of an underlay packet that reach it. */
  readonly pathMtu?: number;
  /** `missing`: an encrypted network is shared, but there is no session. Absent: nothing to encrypt. */
  readonly encryption?: 'on' | 'missing';
  /** The host that passes traffic on, as there is no direct way. */
  readonly relay?: string;
  readonly containers?: number;
}

export interface NetworkRow {
  readonly name: string;
  readonly vni: number;
  readonly subnets: readonly string[];
  readonly mtu?: number;
  readonly encrypted: boolean;
  readonly isConflict: boolean;
  readonly hosts: number;
  /** Absent if this host takes no part in it. */
  readonly containers?: number;
}

export interface ContainerRow {
  readonly mac: string;
  /** Absent if Docker has not told it. */
  readonly name?: string;
  readonly network: string;
  readonly addresses: readonly string[];
  readonly host: string;
}

/** A name that stands for several containers, or has published ports. */
export interface ServiceRow {
  readonly name: string;
  readonly network: string;
  readonly containers: number;
  /** Those that cannot serve now, by state. */
  readonly away: Readonly<Record<string, number>>;
  readonly hosts: readonly string[];
  readonly ports: readonly string[];
}

export interface Traffic {
  /** Monotonic, for rates. */
  readonly atMs: number;
  readonly sentBytes: number;
  readonly receivedBytes: number;
  readonly sentFrames: number;
  readonly receivedFrames: number;
  /** By reason, without the drops that occur in a correct installation. */
  readonly drops: Readonly<Record<string, number>>;
}

export interface Summary extends Pick<Status, 'node' | 'version' | 'uptimeSeconds'> {
  readonly traffic: Traffic;
  /** Hosts by state, this one included. */
  readonly states: Status['peers'];
  /** Number of findings by severity. Absent while the host is being examined. */
  readonly problems?: Readonly<Record<Finding['severity'], number>>;
}

/** Everything, for who looks from the host itself. */
export interface InsideView extends Summary {
  /** The first ones, most severe first. */
  readonly findings: readonly Finding[];
  readonly hosts: Listed<HostRow>;
  readonly networks: Listed<NetworkRow>;
  readonly containers: Listed<ContainerRow>;
  readonly services: Listed<ServiceRow>;
}

/** For others: what `/metrics` tells them, and the states of the hosts. */
export interface OutsideView extends Summary {
  readonly hosts: Listed<OutsideHost>;
  readonly networks: Listed<OutsideNetwork>;
}

export type OutsideHost = Pick<
  HostRow,
  'name' | 'isSelf' | 'state' | 'downSince' | 'blocked' | 'rttMs' | 'loss' | 'pathMtu'
>;
export type OutsideNetwork = Pick<NetworkRow, 'name' | 'containers'>;

export type View = InsideView | OutsideView;
