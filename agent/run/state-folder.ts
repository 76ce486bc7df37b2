/** Locks the state folder, so that only one daemon uses it. */
import { OverlaydError } from '../base/errors.ts';
import type { Feature } from '../feature/feature.ts';
import { checkStateDir } from '../store/checks.ts';
import { lockFolder } from '../store/folder-lock.ts';
import { makeFolder, stateFolderError } from '../store/disk.ts';

/** Two daemons with the same identity and epoch would act as one host in two places. Throws OverlaydError. */
export function claimStateFolder(folder: string): Feature {
  let unlock: (() => void) | undefined;
  try {
    makeFolder(folder);
    unlock = lockFolder(folder);
  } catch (cause) {
    throw stateFolderError(`state in ${folder}`, cause);
  }
  if (unlock !== undefined) return { findings: () => checkStateDir(folder), close: unlock };
  throw new OverlaydError('OVL_STATE_DIR_TAKEN', `another overlayd is using the state directory ${folder}`, {
    hint: 'Stop it first, or set a separate --state-dir for this one.',
  });
}
