/** The directory that overlayd is installed in, wherever this code has been compiled to. An old Node.js must be able to load this file too. */
import { existsSync } from 'node:fs';

function rootAbove(folder: URL): URL {
  if (existsSync(new URL('package.json', folder))) return folder;
  const above = new URL('../', folder);
  return above.href === folder.href ? folder : rootAbove(above);
}

export const PROGRAM_ROOT = rootAbove(new URL('./', import.meta.url));
