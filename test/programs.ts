/** Finds the programs that tests run. */
import { accessSync, constants } from 'node:fs';
import { delimiter, join } from 'node:path';

// Daemons and network tools are in these directories, which a user's PATH may lack.
process.env['PATH'] = `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin`;

export function findProgram(name: string): string | undefined {
  const directories = (process.env['PATH'] ?? '').split(delimiter);
  return directories.map((directory) => join(directory, name)).find(isExecutable);
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}
