/** Checks the gossip keys. */
import { CUT_OFF } from '../../platform/base/findings/causes.ts';
import { findingOf, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import { readKeyringFile } from '../../platform/config/files/keyring-file.ts';
import type { KeyringEntry } from './schemas.ts';

/** Reports errors of the keyring file without quoting it. */
export function checkKeyringFile(path: string | undefined): Finding[] {
  if (path === undefined) return [];
  try {
    readKeyringFile(path);
    return [];
  } catch (error) {
    return [findingOf('keyring', error)];
  }
}

/** For a host in a closed cluster. */
export function checkIgnoredKeyring(path: string | undefined): Finding[] {
  if (path === undefined) return [];
  const what = `the keyring file ${path} is ignored, because a closed cluster manages its gossip keys itself`;
  const fix = 'Remove the keyring option from the configuration of this host, and restart overlayd.';
  return [{ check: 'keyring', severity: 'info', what, cure: fix }];
}

export function checkKeys(keys: readonly KeyringEntry[], isClosed = false): Finding[] {
  const fix = isClosed
    ? 'Those hosts should fetch it within seconds. Otherwise run "overlayd doctor" there, and check that the gossip port is open for TCP.'
    : 'It should arrive by gossip within seconds. Otherwise compare the keyring files and "overlayd keyring ls" on those hosts.';
  const findings = keys
    .filter(({ missing, state }) => missing.length > 0 && state !== 'leaving')
    .map(({ fingerprint, missing, state }): Finding => ({
      check: 'keyring',
      severity: state === 'held' ? 'info' : 'warn',
      what: `key ${fingerprint} (${state}) is missing on ${listedHosts(missing)}`,
      cure: fix,
      possibleCauses: CUT_OFF,
    }));
  return limited(findings);
}
