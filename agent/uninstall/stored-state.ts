/** Prepares the state directory for the uninstaller, which reads it and restores IP forwarding from it. */
import { existsSync } from 'node:fs';
import { OverlaydError } from '../platform/base/errors.ts';
import { lockDirectory } from '../platform/store/directory-lock.ts';
import { checkFormat } from '../platform/store/format-file.ts';
import { migrateState } from '../platform/store/migrations/migrate.ts';

/** Migrates the state unless a daemon has it. Returns the reason if this version cannot use the state. */
export function prepareState(stateDir: string, print: (line: string) => void): string | undefined {
  if (!existsSync(stateDir)) return undefined;
  const unlock = lockDirectory(stateDir);
  try {
    checkFormat(stateDir);
    if (unlock !== undefined) migrateState(stateDir, { error: (_, message) => print(message) });
    return undefined;
  } catch (error) {
    if (!(error instanceof OverlaydError)) throw error;
    return `The stored state cannot be examined: ${error.message}. ${error.hint}`;
  } finally {
    unlock?.();
  }
}
