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

/** For a command that has stored its change, and then finds the network removed. */
export function removedDuringCommand(name: string): OverlaydError {
  return new OverlaydError(
    'OVL_NETWORK_NOT_FOUND',
    `the change was stored, but network "${name}" was removed while this command waited`,
    {
      hint: `A new network of that name keeps the stored rules and the protections. If there is one, check it with "overlayd networks inspect ${quoted(name)}".`,
      exitCode: 5,
    },
  );
}
