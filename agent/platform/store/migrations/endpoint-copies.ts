/** Removes the directory `endpoints/`, in which the first release kept a copy of each endpoint's row. */
import { z } from 'zod';
import type { MigratedFiles } from './migrated-files.ts';

const DIRECTORY = 'endpoints';

const copySchema = z.object({ id: z.string() });

export function removeEndpointCopies(files: MigratedFiles): void {
  if (!files.has(DIRECTORY)) return;
  // That release has not synced the journal.
  files.appendRows([]);

  const endpoints = files.rows('endpoint');
  const isCopy = (name: string): boolean => endpoints.has(files.read(name, copySchema)?.id ?? '');
  if (files.list(DIRECTORY).every(isCopy)) files.remove(DIRECTORY);
  else files.setAside(DIRECTORY, '"overlayd doctor" names a container whose endpoint is lost');
}
