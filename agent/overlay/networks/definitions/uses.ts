/** Describes how hosts use a network, and why that prevents its removal. */
import type { HostUse } from '../../../../proto/networks/resolve.ts';
import { macText } from '../../../../proto/state/values/mac.ts';
import { OverlaydError } from '../../../platform/base/errors.ts';
import type { NetworkUse } from '../schemas.ts';

/** The exact number of a host's endpoints on a network, and the names of the first few. */
export interface EndpointCount {
  readonly endpoints: number;
  readonly names: readonly string[];
}

/** The counts by host. */
export type EndpointCounts = ReadonlyMap<string, EndpointCount>;

interface NamedEndpoint {
  readonly mac: number;
  readonly ips: readonly string[];
  readonly name?: string | undefined;
}

export function endpointText({ mac, ips, name }: NamedEndpoint): string {
  return [name || macText(mac), ips[0] ?? ''].join(' ').trim();
}

export function useOf(use: HostUse, away: boolean): NetworkUse {
  const { owner, id, endpoints, names, isAttached, isRounded } = use;
  const count = id === undefined ? {} : { endpoints, ...(isRounded === true && { atLeast: true }) };
  return { host: owner, ...count, names: [...names], attached: isAttached, away };
}

/** Replaces the rounded numbers for which `counts` has the exact one. */
export function withCounts(uses: readonly NetworkUse[], counts: EndpointCounts | undefined): NetworkUse[] {
  return uses.map((use) => {
    const { atLeast, ...rest } = use;
    const count = atLeast === true ? counts?.get(use.host) : undefined;
    return count === undefined ? use : { ...rest, endpoints: count.endpoints, names: [...count.names] };
  });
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
export function describeUse({ host, endpoints = 0, atLeast, names, attached, away }: NetworkUse): string {
  const more = endpoints > names.length ? ', …' : '';
  const shown = names.length === 0 ? '' : ` (${names.join(', ')}${more})`;
  const number = `${endpoints} ${endpoints === 1 ? 'endpoint' : 'endpoints'}`;
  const count = atLeast === true ? `at least ${number} (exact number and names unknown)` : number + shown;
  const parts = [
    ...(endpoints > 0 ? [count] : []),
    ...(attached ? ['attached'] : []),
    ...(away ? ['currently unreachable'] : []),
  ];
  return `${host}: ${parts.join(', ') || 'joined'}`;
}
