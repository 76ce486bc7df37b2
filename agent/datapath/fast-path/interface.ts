/**
 * The kernel fast path, as the other features see it.
 *
 * The packet core makes every decision, and writes the decisions for established flows to a flow cache in BPF
 * maps. Programs at the tc hooks of overlayd's interfaces replay them. A frame without a cache entry goes to
 * the core.
 */
import type { Watchable } from '../../platform/base/signal.ts';
import type { FastPathMode } from '../../platform/config/run-config.ts';
import type { Direction } from '../../platform/io/bpf/tc.ts';
import type { FastPathMaps } from './programs/maps.ts';

export interface FastPath {
  /**
   * The mode in use. It is `off` after any refusal. While the daemon runs, it changes only between `local`
   * and `on`.
   */
  readonly mode: FastPathMode;
  /** Signals a change of the mode. */
  readonly changed: Watchable;
}

/** The tc filters that run the cache programs. */
export interface CacheFilters {
  /**
   * Attaches a program to an interface. If a filter of an earlier run is attached there, it is replaced only
   * when this run takes over. A lost filter is attached again. So `program` must stay open until `forget`.
   * Throws OverlaydError.
   */
  set(ifindex: number, direction: Direction, program: number): void;
  /** Call before the interface is deleted or given up. The filter stays attached. */
  forget(ifindex: number): void;
}

export interface TunnelParts {
  readonly maps: FastPathMaps;
  readonly filters: CacheFilters;
}

/** The part of mode `on` that carries frames between hosts: the vxlan device and the punt TAP. */
export interface KernelTunnel {
  /**
   * Creates the interfaces, or reuses those of an earlier run. On failure it undoes its changes and throws
   * OverlaydError.
   */
  open(parts: TunnelParts): void;
  /**
   * If `isRemoved` is true, deletes the interfaces, including those that an earlier run has left. Otherwise
   * they keep forwarding until the lease ends. It may be called without `open`.
   */
  close(isRemoved: boolean): Promise<void>;
}
