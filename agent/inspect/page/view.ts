/** The JSON data of the status page. */
import type { Finding } from '../../platform/base/finding.ts';
import type { Peer, Status } from '../status/schemas.ts';

export interface Listed<T> {
  readonly total: number;
  /** The number of rows that match the search. */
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
  /** The largest underlay packet that reaches the host, in bytes. */
  readonly pathMtu?: number;
  /** `missing`: an encrypted network is shared, but there is no session. Absent: nothing to encrypt. */
  readonly encryption?: 'on' | 'missing';
  /** The relay that forwards the traffic, if there is no direct path. */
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
  /** Absent if this host is not attached to the network. */
  readonly containers?: number;
}

export interface ContainerRow {
  readonly mac: string;
  /** Absent if Docker has not reported the name. */
  readonly name?: string;
  readonly network: string;
  readonly addresses: readonly string[];
  readonly host: string;
}

/** A name that several containers share, or that has published ports. */
export interface ServiceRow {
  readonly name: string;
  readonly network: string;
  readonly containers: number;
  /** The number of backends that cannot accept connections, by state. */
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

/** The full view, for clients on this host. */
export interface InsideView extends Summary {
  /** The first findings, most severe first. */
  readonly findings: readonly Finding[];
  readonly hosts: Listed<HostRow>;
  readonly networks: Listed<NetworkRow>;
  readonly containers: Listed<ContainerRow>;
  readonly services: Listed<ServiceRow>;
}

/** The view for clients on other hosts: the data that `/metrics` also exposes, and the states of the hosts. */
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
