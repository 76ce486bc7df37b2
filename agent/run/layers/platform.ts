/** Opens the platform layer: the state directory, and what every feature needs from the process. */
import { chmodSync } from 'node:fs';
import { checkAccess } from '../../cluster/enrolment/access.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import { Notices } from '../../platform/base/findings/notices.ts';
import { Signal } from '../../platform/base/signal.ts';
import { setting } from '../../platform/base/setting.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import type { RunningConfig } from '../../platform/config/running.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { FeatureStack } from '../../platform/feature/stack.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { checkStateDir } from '../../platform/store/checks.ts';
import { lockDirectory } from '../../platform/store/directory-lock.ts';
import { makeDirectory, stateDirectoryError } from '../../platform/store/disk.ts';
import { migrateState } from '../../platform/store/migrations/migrate.ts';
import { BackgroundWriter } from '../../platform/store/state-writer.ts';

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
  const { config, features, log } = given;
  const failures = new Signal<Error>();
  const failed = new Promise<Error>((resolve) => failures.watch(resolve));
  const notices = new Notices();
  features.add({ findings: () => notices.recent(monotonicMs()) });
  features.add(claimStateDirectory(config));
  // A refused start must leave the directory in the format that the previous version can read.
  checkAccess(config);
  migrateState(config.stateDir, log);
  features.add(new BackgroundWriter(config.stateDir));
  return { ...given, running: { now: config }, notices, fail: (error) => failures.emit(error), failed };
}

// Locks the state directory, so that only one daemon uses it.

/** Two daemons with the same identity and epoch would act as one host in two places. Throws OverlaydError. */
function claimStateDirectory({ stateDir: directory, isKubernetes }: RunConfig): Feature {
  let unlock: (() => void) | undefined;
  try {
    makeDirectory(directory);
    // The kubelet creates the directory with mode 0755.
    if (isKubernetes) chmodSync(directory, 0o700);
    unlock = lockDirectory(directory);
  } catch (cause) {
    throw stateDirectoryError(`state in ${directory}`, cause);
  }
  if (unlock !== undefined) return { findings: () => checkStateDir(directory), close: unlock };
  throw new OverlaydError(
    'OVL_STATE_DIR_TAKEN',
    `another overlayd is using the state directory ${directory}`,
    {
      hint: `Stop it first, or set a separate ${setting('state-dir')} for this one.`,
    },
  );
}
