/** Locks the state directory, so that only one daemon uses it. */
import { OverlaydError } from '../platform/base/errors.ts';
import type { Feature } from '../platform/feature/feature.ts';
import { checkStateDir } from '../platform/store/checks.ts';
import { lockDirectory } from '../platform/store/directory-lock.ts';
import { makeDirectory, stateDirectoryError } from '../platform/store/disk.ts';

/** Two daemons with the same identity and epoch would act as one host in two places. Throws OverlaydError. */
export function claimStateDirectory(directory: string): Feature {
  let unlock: (() => void) | undefined;
  try {
    makeDirectory(directory);
    unlock = lockDirectory(directory);
  } catch (cause) {
    throw stateDirectoryError(`state in ${directory}`, cause);
  }
  if (unlock !== undefined) return { findings: () => checkStateDir(directory), close: unlock };
  throw new OverlaydError(
    'OVL_STATE_DIR_TAKEN',
    `another overlayd is using the state directory ${directory}`,
    {
      hint: 'Stop it first, or set a separate --state-dir for this one.',
    },
  );
}
