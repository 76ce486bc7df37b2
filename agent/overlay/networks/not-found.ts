/** Error for an unknown network name or id. */
import { OverlaydError } from '../../platform/base/errors.ts';
import { someNames } from '../../platform/base/findings/limits.ts';
import { quoted } from '../../platform/base/shell.ts';

/** The hint lists at most this many names. */
const SHOWN_MAX = 32;

export function networkNotFound(nameOrId: string, known: readonly string[]): OverlaydError {
  const names = [...known].sort();
  return new OverlaydError('OVL_NETWORK_NOT_FOUND', `there is no network ${JSON.stringify(nameOrId)}`, {
    hint:
      names.length === 0
        ? `Create it with "overlayd networks create ${quoted(nameOrId)}".`
        : `Known networks: ${someNames(names, SHOWN_MAX)}.`,
    exitCode: 5,
  });
}
