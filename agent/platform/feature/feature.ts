/**
 * A feature of the daemon: its API routes, metrics and checks, and its hooks for reload and shutdown. A
 * feature learns of changes by watching the signals of the features below it (base/signal.ts).
 */
import type { Route } from '../api/route.ts';
import type { Finding } from '../base/findings/finding.ts';
import type { LimitCounter } from '../base/findings/limits.ts';
import type { RunConfig } from '../config/run-config.ts';
import type { Metric } from '../metrics/metric.ts';

/** A prepared change of the configuration. Everything that can fail has been done. */
export interface ReloadStep {
  /** Applies the change. Long-running work may continue in the background. */
  commit(): void | Promise<void>;
  /** Undoes the preparation, because another feature's failed. */
  cancel?(): void | Promise<void>;
}

export interface CloseOptions {
  /** Also remove interfaces that containers may be attached to. */
  readonly removeTaps: boolean;
  /**
   * Present if the packet thread keeps forwarding until the next run takes over. It keeps duplicates of the
   * descriptors, which that run finds in its descriptor store. Whatever protects or carries traffic must last
   * as long as that thread, so a feature removes none of it, and passes the sockets on which it depends.
   */
  readonly handOver?: (name: string, fds: readonly number[]) => void;
}

export interface Feature {
  readonly routes?: readonly Route[];
  readonly metrics?: readonly Metric[];
  /** Findings for `overlayd doctor`. */
  findings?(): readonly Finding[] | Promise<readonly Finding[]>;
  /**
   * Findings for the limits that are exceeded at the moment. It is called every two seconds, so it must be
   * cheap.
   */
  limits?(): readonly Finding[];
  readonly limitCounters?: readonly LimitCounter[];
  /**
   * Does the part of a reload that can fail, and throws OverlaydError. Returns undefined if nothing changes.
   */
  prepareReload?(next: RunConfig): ReloadStep | undefined | Promise<ReloadStep | undefined>;
  /** After a failed start there are no options, and the feature removes only what that start has created. */
  close?(options?: CloseOptions): void | Promise<void>;
  /**
   * Runs after `close` of all features. It is for kernel objects that must outlast the data path, or that
   * containers should keep.
   */
  closeLast?(options?: CloseOptions): void | Promise<void>;
}
