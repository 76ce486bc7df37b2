/** Removes the list of networks for a warning that no longer exists. It had only IDs, and no settings. */
import type { MigratedFiles } from './migrated-files.ts';

const FILE = 'podman-unencrypted.json';

export function removePodmanWarnings(files: MigratedFiles): void {
  if (files.has(FILE)) files.remove(FILE);
}
