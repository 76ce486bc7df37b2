/** Up to 0.8.0, a configured network that omitted `encrypted` was unencrypted. Its cluster keeps that. */
import type { MigratedFiles } from './migrated-files.ts';

const FILE = 'configured-encryption.json';

export function keepUnencryptedDefault(files: MigratedFiles): void {
  if (files.has('epoch') && !files.has(FILE)) files.write(FILE, { default: 'unencrypted', updated: [] });
}
