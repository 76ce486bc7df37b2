/**
 * Tells `systemctl reload` the result of a reload, which a signal cannot do. packaging/reload.sh empties a file in the unit's
 * runtime directory, sends SIGHUP, and waits until the daemon has written the file again.
 */
import { join } from 'node:path';
import type { Log } from '../platform/base/log.ts';
import type { Environment } from '../platform/config/environment.ts';
import { replaceFile } from '../platform/store/disk.ts';

/** Does nothing outside the unit. The script takes a result that begins with "reloaded" as success. */
export function writeReloadResult(environment: Environment, result: string, log: Log): void {
  const directory = environment['RUNTIME_DIRECTORY'];
  if (directory === undefined) return;
  const path = join(directory, 'reload-result');
  try {
    replaceFile(path, `${result}\n`);
  } catch (err) {
    log.warn({ err, path }, 'cannot write the file from which "systemctl reload" reads the result');
  }
}
