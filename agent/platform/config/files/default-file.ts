/** Chooses the configuration file, so that a run in the foreground has the same settings as the service. */
import { accessSync } from 'node:fs';
import { DEFAULT_CONFIG } from '../defaults.ts';
import type { Environment } from '../environment.ts';

export interface ConfigFileChoice {
  /** Undefined if no file is read. */
  readonly path: string | undefined;
  /** Set if the default file may exist, in a directory that this user cannot enter. */
  readonly warning?: string;
}

/**
 * `--config` comes first, then OVERLAYD_CONFIG, then the default file if it exists. An empty name means no
 * file.
 */
export function chooseConfigFile(
  flag: string | undefined,
  environment: Environment,
  defaultFile: string = DEFAULT_CONFIG,
): ConfigFileChoice {
  const named = flag ?? environment['OVERLAYD_CONFIG'];
  if (named !== undefined) return { path: named === '' ? undefined : named };
  try {
    accessSync(defaultFile);
    return { path: defaultFile };
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EACCES') return { path: undefined };
    const warning = `${defaultFile} is ignored, because this user cannot read it. Run as root, or name a file with --config.`;
    return { path: undefined, warning };
  }
}
