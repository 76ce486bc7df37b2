/** Opens the platform layer: the state directory, and what every feature needs from the process. */
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Log } from '../../platform/base/log.ts';
import { Notices } from '../../platform/base/notices.ts';
import { Signal } from '../../platform/base/signal.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { RunningConfig } from '../../platform/config/running.ts';
import type { FeatureStack } from '../../platform/feature/stack.ts';
import type { DescriptorStore } from '../../platform/io/descriptor-store.ts';
import { claimStateDirectory } from '../state-directory.ts';

export interface PlatformLayer {
  /** The configuration at the start. */
  readonly config: RunConfig;
  /** The configuration after reloads. */
  readonly running: RunningConfig;
  /** File descriptors that an earlier run left open. */
  readonly descriptors: DescriptorStore;
  readonly features: FeatureStack;
  readonly notices: Notices;
  readonly log: Log;
  /** Stops the daemon because it can no longer do its work, or must restart. */
  readonly fail: (error: Error) => void;
  /** Resolves with the first error given to `fail`. */
  readonly failed: Promise<Error>;
}

export function openPlatform(
  given: Pick<PlatformLayer, 'config' | 'descriptors' | 'features' | 'log'>,
): PlatformLayer {
  const { config, features } = given;
  const failures = new Signal<Error>();
  const failed = new Promise<Error>((resolve) => failures.watch(resolve));
  const notices = new Notices();
  features.add({ findings: () => notices.recent(monotonicMs()) });
  features.add(claimStateDirectory(config.stateDir));
  return { ...given, running: { now: config }, notices, fail: (error) => failures.emit(error), failed };
}
