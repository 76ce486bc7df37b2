/** Doctor checks of networks: different definitions, overlapping routes, duplicate addresses. */
import type { NetworkConflict } from '../../../../proto/networks/resolve.ts';
import { describeConflict, isHalfEncrypted } from '../definitions/conflicts.ts';
import type { IsInUse } from '../definitions/conflicts.ts';
import { routeOverlaps } from '../subnets/route-overlaps.ts';
import type { AddressedNetwork } from '../subnets/route-overlaps.ts';
import { TRACKED_ENDPOINTS_MAX, describeRefused } from '../subnets/routing.ts';
import type { RefusedRouting } from '../subnets/routing.ts';
import type { FdbEntry, NetworkSummary } from '../schemas.ts';
import { duplicateIp } from '../../../platform/base/findings/causes.ts';
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';

export function checkDefinitions(conflicts: readonly NetworkConflict[], isInUse: IsInUse): Finding[] {
  const findings = conflicts.map((conflict): Finding => {
    const { message: what, hint: fix } = describeConflict(conflict, isInUse);
    return { check: 'network', severity: isHalfEncrypted(conflict) ? 'error' : 'warn', what, cure: fix };
  });
  return limited(findings);
}

export function checkRouting(refused: readonly RefusedRouting[]): Finding[] {
  const findings = refused.map((each): Finding => {
    const { message: what, hint: fix } = describeRefused(each);
    return { check: 'routed', severity: 'warn', what, cure: fix };
  });
  return limited(findings);
}

export const ROUTING_LIMIT_FIX =
  'Remove unused routed networks, or run "overlayd networks update NETWORK --opt routed=false" for some.';

/** Reports the routed networks whose endpoints this host does not track, because it has reached a limit. */
export function checkUntracked(unread: readonly string[]): Finding[] {
  const [first] = unread;
  if (first === undefined) return [];

  return [
    {
      check: 'routed',
      severity: 'warn',
      what:
        `containers on this host cannot reach ${unread.length} routed networks, such as "${first}": ` +
        `a host tracks at most ${TRACKED_ENDPOINTS_MAX} containers and about 500 networks besides its own`,
      cure: ROUTING_LIMIT_FIX,
    },
  ];
}

/**
 * Reports subnets that overlap this host's routes. This is a warning only if the host is attached (`macs` is
 * present).
 */
export function checkRoutes(
  networks: readonly (AddressedNetwork & Pick<NetworkSummary, 'macs'>)[],
  isKubernetes: boolean,
): Finding[] {
  // The other networks of a Node's cluster are for Docker and Podman hosts.
  const relevant = networks.filter(({ macs }) => !isKubernetes || macs !== undefined);
  const findings = relevant.flatMap((network) =>
    routeOverlaps(network, isKubernetes).map(({ message: what, hint: fix, kind }): Finding => ({
      check: 'route',
      severity: kind === 'certain' && network.macs !== undefined ? 'warn' : 'info',
      what,
      cure: fix,
    })),
  );
  return limited(findings);
}

/**
 * Finds IP addresses that have two MACs in one network, so that one container receives the other's traffic.
 */
export function checkDuplicates(entries: readonly FdbEntry[]): Finding[] {
  const holders = new Map<string, FdbEntry[]>();
  for (const entry of entries) {
    for (const ip of entry.ips) {
      const key = `${entry.vni} ${ip}`;
      holders.set(key, [...(holders.get(key) ?? []), entry]);
    }
  }

  const findings = [...holders].flatMap(([key, found]): Finding | [] => {
    if (found.length < 2) return [];

    const { network } = found[0]!;
    const ip = key.split(' ')[1]!;
    const users = found.map(({ mac, name = mac, owner }) => `${name} on ${owner ?? 'a static peer'}`);
    return {
      check: 'duplicate-ip',
      severity: 'error',
      what: `address ${ip} of network "${network}" is used twice: ${users.join(' and ')}`,
      cure: 'Remove one of the two from the network, or recreate it with another address.',
      possibleCauses: [duplicateIp(network, ip)],
    };
  });
  return limited(findings);
}
