/** Checks the identities of hosts. */
import { existsSync } from 'node:fs';
import { findingOf, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { readIdentitiesFile } from '../../platform/config/files/identities-file.ts';
import type { Identity } from './schemas.ts';

/** Checks the operator's list of hosts that may join. */
export function checkIdentitiesFile(path: string | undefined): Finding[] {
  if (path === undefined) return [];
  try {
    readIdentitiesFile(path);
    return [];
  } catch (error) {
    return [findingOf('identities', error)];
  }
}

/**
 * Cloned hosts share an identity and allocate the same addresses. `addresses`: of the live hosts, by name.
 */
export function checkSharedIdentities(
  identities: readonly Pick<Identity, 'name' | 'fingerprint' | 'state'>[],
  addresses: ReadonlyMap<string, string>,
): Finding[] {
  const holders = new Map<string, string[]>();
  for (const { name, fingerprint, state } of identities) {
    if (state !== 'pinned' || !addresses.has(name)) continue;
    holders.set(fingerprint, [...(holders.get(fingerprint) ?? []), name]);
  }
  const findings = [...holders.values()]
    .filter((names) => names.length > 1)
    .map((names): Finding => ({
      check: 'clone',
      severity: 'error',
      what: `${names.map((name) => `${name} (${addresses.get(name)})`).join(' and ')} share one identity, because the state directory of one was copied to the other. They may allocate the same addresses`,
      cure: 'On the copied machine: stop overlayd, move its state directory (/var/lib/overlayd) away, start overlayd, and restart the containers.',
    }));
  return limited(findings);
}

/** Reports the files with keys or revocations that were set aside, until the operator deletes them. */
export function checkDamagedFiles(paths: readonly string[]): Finding[] {
  return paths
    .filter((path) => existsSync(`${path}.damaged`))
    .map((path) => ({
      check: 'identity',
      severity: 'warn',
      what: `${path} was damaged, so this host may accept a key that it has refused before`,
      cure: `Compare "overlayd identities ls" with another host, and then delete ${path}.damaged.`,
    }));
}
