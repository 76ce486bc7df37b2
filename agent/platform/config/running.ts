import type { RunConfig } from './run-config.ts';

/** The current configuration. A reload changes it, and so does a new address of this host. */
export interface RunningConfig {
  now: RunConfig;
}
