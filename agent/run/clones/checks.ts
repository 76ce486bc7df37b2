import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Finding } from '../../platform/base/finding.ts';
import { ASIDE_PREFIX } from './copied-state.ts';

/** Doctor findings about copied state that was set aside. */
export function checkCopiedState(stateDir: string): Finding[] {
  let names: string[];
  try {
    names = readdirSync(stateDir).filter((name) => name.startsWith(ASIDE_PREFIX));
  } catch {
    return [];
  }
  return names.map((name) => {
    const path = join(stateDir, name);
    const original = decodeURIComponent(name.slice(ASIDE_PREFIX.length));
    return {
      check: 'clone',
      severity: 'info',
      what: `this host was cloned from "${original}", and now has its own identity and addresses; the copied state is in ${path}`,
      cure:
        `Remove that directory. Only if this machine replaces "${original}" permanently: stop overlayd, move the files in it back to ${stateDir}, ` +
        `and start with --node-name ${original}.`,
    };
  });
}
