/**
 * Types of the userspace proxy for published ports. The proxy handles the clients that DNAT cannot: those on
 * the host's loopback address, and those of an address family that the container lacks. Each listener also
 * reserves its port, so that no other program can bind it.
 */
import { ipFamily } from '../../../platform/config/address.ts';
import type { ProxySlots } from './proxy-slots.ts';

export interface Target {
  /** The container's addresses, at most one per address family. */
  readonly ips: readonly string[];
  /** The container's port; 0 means the same port as the listener. */
  readonly port: number;
}

export interface Address {
  readonly ip: string;
  /** Port 0 lets the kernel choose a free port. */
  readonly port: number;
}

export interface Listener {
  readonly port: number;
  /** Returns false if the listener has failed and must be opened again. */
  isOpen(): boolean;
  /** Closes the listener and its proxied connections. The port is free when this returns. */
  close(): void | Promise<void>;
}

export interface ProxyListener extends Listener {
  /** Closes the proxied connections whose clients are no longer admitted. */
  recheck(): void;
}

/** Whether network policy lets the client reach a container's port. */
export type Admits = (client: Client, to: Address) => boolean;

export interface Client {
  readonly ip: string;
  /** The address of this host to which the client has connected. */
  readonly localIp: string;
}

/** The address from which the proxy connects to a container's port; undefined if the kernel chooses it. */
export type SourceFor = (client: Client, to: Address) => string | undefined;

/** Opens a listener. Rejects with the error of the failed system call, such as EADDRINUSE. */
export type Listen = (
  at: Address,
  target: Target,
  slots: ProxySlots,
  admits: Admits,
  sourceFor?: SourceFor,
) => Promise<ProxyListener>;

/** Returns the container's address in the client's family, or else its other address. */
export function targetIp({ ips }: Target, clientFamily: 4 | 6): string {
  return ips.find((ip) => ipFamily(ip) === clientFamily) ?? ips[0] ?? '';
}
