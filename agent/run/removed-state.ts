/**
 * Deletes the addresses and the endpoints of an ephemeral host that an operator has removed while it was up.
 * Its networks stay.
 */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Log } from '../platform/base/log.ts';
import { stateDirectoryError } from '../platform/store/disk.ts';
import { forgetContainers } from '../runtimes/docker/driver/driver-store.ts';
import { CONTAINERS_FILE } from '../runtimes/docker/watcher/container-file.ts';

/** Call before these files are read. Throws OverlaydError. */
export function dropAddresses(stateDir: string, log: Log): void {
  forgetContainers(stateDir, log);
  try {
    for (const name of ['ranges', CONTAINERS_FILE])
      rmSync(join(stateDir, name), { recursive: true, force: true });
  } catch (cause) {
    throw stateDirectoryError(`the addresses in ${stateDir}`, cause);
  }
}
