/**
 * Interface of networks to the rest of the daemon: definitions that the cluster shares, and this host's endpoints.
 *
 * Every host knows all definitions, but takes part in a network only while it has an endpoint or a TAP on it. All
 * functions throw OverlaydError and then leave nothing behind.
 */
import type { NetworkDetail } from './schemas.ts';
import type { PublishedPorts, ServiceRole } from '../../proto/state/values/endpoint.ts';
import type { OpenedTap } from '../dataplane/dataplane.ts';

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
  readonly vni?: number;
  readonly gateway?: string;
  readonly gateway6?: string;
  readonly mtu?: number;
  readonly encrypted?: boolean;
  readonly internal?: boolean;
  readonly labels?: Readonly<Record<string, string>>;
}

export interface EndpointSpec {
  /** The caller's id, such as Docker's EndpointID. */
  readonly id: string;
  /** Name or id. */
  readonly network: string;
  readonly ifName: string;
  readonly mac: string;
  /** Without prefix length. */
  readonly ips: readonly string[];
  /** Addresses that the container added itself (port-guard.ts). */
  readonly floating?: readonly string[];
  /** Shown in `fdb`. */
  readonly name?: string;
  /** After a restart: path of the network namespace that has the TAP. */
  readonly netns?: string;
}

/**
 * Endpoints to restore after a restart. The caller saves an endpoint before adding it, and removes its record after
 * removing it.
 */
export interface KeptEndpoints {
  /** From an earlier run. */
  specs(): readonly EndpointSpec[];
  /** Throws OverlaydError. */
  setFloating(id: string, floating: readonly string[]): void;
}

/** Details of a MAC on a shared TAP, from another source. */
export interface MacInfo {
  readonly ips: readonly string[];
  readonly name?: string;
  /** Aliases. */
  readonly aliases?: readonly string[];
  /** Ports of this host that lead to it. */
  readonly ports?: readonly PublishedPorts[];
  readonly role?: Omit<ServiceRole, 'sinceMs'>;
}

/** The details of a MAC from an earlier run. */
export interface MacDescription {
  /** Name of the network. */
  readonly network: string;
  readonly mac: string;
  readonly info: MacInfo;
}

/** Whether Docker on this host has a network. */
export type DockerState = NonNullable<NetworkDetail['docker']>;

export interface Networks {
  /** One for each name, sorted by it. */
  list(): readonly NetworkDefinition[];
  find(nameOrId: string): NetworkDefinition | undefined;
  /** Removed for good, here or on another host. */
  isGone(id: string): boolean;
  /** Returns an existing network of this name if it is equal; otherwise throws and names the differences. */
  create(spec: NetworkSpec): Promise<NetworkDefinition>;
  /** Refused while any host has endpoints on it, unless `force`. */
  remove(nameOrId: string, options: { readonly force: boolean }): Promise<void>;
  /** Creates a TAP for one endpoint, or returns the existing equal endpoint with this id. */
  addEndpoint(spec: EndpointSpec): Promise<OpenedTap>;
  /** Removes its TAP in any namespace. Does nothing for an unknown id. */
  removeEndpoint(id: string): Promise<void>;
  endpoints(): readonly EndpointSpec[];
  /** Sets addresses and name in the endpoint record of a MAC on a shared TAP; undefined clears them. */
  describeMac(network: string, mac: string, info: MacInfo | undefined): void;
  onChange(listener: () => void): void;
}
