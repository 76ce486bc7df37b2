/** Describes how hosts use a network, and why that prevents its removal. */
import type { HostUse } from '../../../../proto/networks/resolve.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { NetworkUse } from '../schemas.ts';

export function useOf({ owner, id, endpoints, names, isAttached }: HostUse, away: boolean): NetworkUse {
  const count = id === undefined ? {} : { endpoints };
  return { host: owner, ...count, names: [...names], attached: isAttached, away };
}

/** `unknown` has the members whose uses this host has never seen. */
export function inUseError(
  name: string,
  uses: readonly NetworkUse[],
  unknown: readonly string[],
): OverlaydError {
  const lines = [
    ...uses.map(describeUse),
    ...unknown.map((host) => `${host}: unknown, currently unreachable`),
  ];
  const fixes = [
    uses.length > 0 &&
      `Remove or disconnect these containers, and run "overlayd networks detach ${name}" on the hosts that are attached. A Docker container that is only stopped must be recreated or reconnected after the removal.`,
    (unknown.length > 0 || uses.some(({ away }) => away)) &&
      'Reconnect the unreachable hosts, or remove them with "overlayd peers rm HOST" if they are permanently gone.',
    'Or use --force, which removes the network and its interfaces on every host.',
  ];
  const message = `network "${name}" ${uses.length > 0 ? 'is' : 'may be'} in use:\n    ${lines.join('\n    ')}`;
  return new OverlaydError('OVL_NETWORK_IN_USE', message, {
    hint: fixes.filter(Boolean).join(' '),
    details: { uses },
  });
}

/** Describes a host's use, for example "host-b: 3 endpoints (web 10.43.0.2, 02:42:0a:2b:00:03, …)". */
export function describeUse({ host, endpoints = 0, names, attached, away }: NetworkUse): string {
  const more = endpoints > names.length ? ', …' : '';
  const shown = names.length === 0 ? '' : ` (${names.join(', ')}${more})`;
  const parts = [
    ...(endpoints > 0 ? [`${endpoints} ${endpoints === 1 ? 'endpoint' : 'endpoints'}${shown}`] : []),
    ...(attached ? ['attached'] : []),
    ...(away ? ['currently unreachable'] : []),
  ];
  return `${host}: ${parts.join(', ') || 'joined'}`;
}
