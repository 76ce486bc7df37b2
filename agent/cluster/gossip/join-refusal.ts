/** The error for a host that runs alone and is given the addresses of other hosts. */
import { OverlaydError } from '../../platform/base/errors.ts';
import { someNames } from '../../platform/base/findings/limits.ts';
import { setting } from '../../platform/base/setting.ts';

/** `more` is a further sentence of the fix. */
export function joinRefusal(addresses: readonly string[], more?: string): OverlaydError {
  const message = `cannot join ${someNames(addresses)} by address: this host has no membership and no keyring`;
  const steps = [
    'Run "overlayd invite" on a member, and run the printed command on this host.',
    `For an open cluster, which any machine can join, set ${setting('open', true)} on every host, and restart overlayd.`,
    ...(more === undefined ? [] : [more]),
  ];
  return new OverlaydError('OVL_TOKEN_NEEDED', message, { hint: steps.join(' '), exitCode: 2 });
}
