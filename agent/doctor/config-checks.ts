/** Checks a configuration file that no daemon runs with, and the files that it names. */
import { findingOf } from '../base/finding.ts';
import type { Finding } from '../base/finding.ts';
import { readConfigFile } from '../config/file.ts';
import { loadConfig } from '../config/load.ts';
import { thisMachine } from '../config/underlay.ts';
import { checkIdentitiesFile } from '../identity/checks.ts';
import { checkKeyringFile } from '../keyring/checks.ts';
import { checkStateDir } from '../store/checks.ts';

export async function checkConfigFile(configFile: string): Promise<Finding[]> {
  try {
    const { config } = await loadConfig({ flags: {}, environment: {}, configFile }, thisMachine);
    return [...checkKeyringFile(config.keyringFile), ...checkIdentitiesFile(config.identitiesFile)];
  } catch (error) {
    return checkRefusedConfig(configFile, error);
  }
}

/** One finding for each wrong line. If the file can be parsed, the files that it names are checked too. */
export function checkRefusedConfig(configFile: string | undefined, error: unknown): Finding[] {
  const { what, ...rest } = findingOf('config', error);
  const stateDir = valueIn(configFile, 'state-dir');
  return [
    ...what.split('\n').map((line) => ({ ...rest, what: line })),
    ...checkKeyringFile(valueIn(configFile, 'keyring')),
    ...checkIdentitiesFile(valueIn(configFile, 'identities')),
    ...(stateDir === undefined ? [] : checkStateDir(stateDir)),
  ];
}

type PathKey = 'docker-socket' | 'docker-plugin' | 'keyring' | 'identities' | 'state-dir';

/** Errors in the file are ignored here; loadConfig reports them. */
export function valueIn(configFile: string | undefined, key: PathKey): string | undefined {
  try {
    return configFile === undefined ? undefined : readConfigFile(configFile).values[key];
  } catch {
    return undefined;
  }
}
