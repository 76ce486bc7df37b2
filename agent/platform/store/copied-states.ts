/** The directories in which a cloned host keeps the state that came with its disk (agent/run/clones). */
import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

export const ASIDE_PREFIX = 'copied-from-';

export interface CopiedState {
  readonly path: string;
  /** The name of the host that wrote the state. */
  readonly original: string;
}

export function copiedStates(stateDir: string): CopiedState[] {
  try {
    return readdirSync(stateDir)
      .filter((name) => name.startsWith(ASIDE_PREFIX))
      .map((name) => ({
        path: join(stateDir, name),
        original: decodeURIComponent(name.slice(ASIDE_PREFIX.length)),
      }));
  } catch {
    return [];
  }
}

/** The copy that has the membership of a closed cluster. Of several, none is known to be the right one. */
export function copiedMembership(stateDir: string): CopiedState | undefined {
  const copies = copiedStates(stateDir).filter(({ path }) => existsSync(join(path, 'cluster.json')));
  return copies.length === 1 ? copies[0] : undefined;
}
