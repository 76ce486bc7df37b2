/**
 * Folds findings under the finding that causes them.
 *
 * Checks know nothing of each other. A finding that can cause others has an `id`, and a finding that can be
 * an effect lists such IDs in `possibleCauses`. If one of them is reported too, the finding is an effect. It
 * then gets the fix of its cause, because its own fix may do harm: to a host that was removed, all other
 * hosts seem to be down.
 */
import type { Finding } from './finding.ts';

/** The IDs of findings that cause others. */
export const CAUSE = {
  /** This host is outside its cluster: it is revoked, has left, is not admitted, or is blocked by address. */
  excluded: 'excluded',
  /** This Kubernetes Node is a member, but cannot start pods. */
  noPodNetwork: 'no-pod-network',
  /** With `/NETWORK`: this host has refused a route to the network. */
  noRoute: 'no-route',
  /** This host has lost the address at which the others reach it. */
  noAddress: 'no-address',
  /** A running host refuses the gossip of this one. */
  refused: 'refused',
  /** A seed accepts no connection. */
  noSeed: 'no-seed',
  /** This host has seeds, but no live peer. */
  noPeer: 'no-peer',
  /** This host knows several hosts, and all of them seem to be down. */
  alone: 'alone',
  /** This host is behind a router, and no member relays to the hosts behind other routers. */
  noRelay: 'no-relay',
  /** As a possible cause, this matches every ID from `dataPortBlocked`. */
  anyDataPort: 'data-port',
  /** As a possible cause, this matches every ID from `hostDown`. */
  anyHostDown: 'host-down',
  /** This host is behind a router, and lists no member with a public address. It matches `anyHostDown`. */
  noServer: 'host-down/',
  /** This host's firewall closes its data port. As a possible cause, this also matches `gossipFirewall`. */
  anyFirewall: 'firewall',
  /** This host's firewall closes its gossip port, and perhaps others. */
  gossipFirewall: 'firewall/gossip',
  /** No daemon runs, and neither `init` nor `join` has been run. */
  newHost: 'new-host',
  /** The configuration is invalid, a port is taken, or systemd cannot run the daemon. */
  cannotStart: 'cannot-start',
  /** SELinux lacks overlayd's policy module. */
  noSelinuxModule: 'no-selinux-module',
} as const;

export const hostDown = (name: string): string => `${CAUSE.anyHostDown}/${name}`;
export const duplicateIp = (network: string, ip: string): string => `duplicate-ip/${network}/${ip}`;
export const blockedAddress = (ip: string): string => `blocked-address/${ip}`;
export const uplinkUnsteady = (name: string): string => `uplink/${name}`;
export const splitProject = (name: string): string => `compose-bridge/${name}`;
export const dataPortBlocked = (name: string): string => `${CAUSE.anyDataPort}/${name}`;

/** The causes that break the contact with all other hosts. */
export const CUT_OFF = [CAUSE.excluded, CAUSE.noAddress] as const;

export interface Folded {
  readonly cause: Finding;
  /** The direct and indirect effects, in the order given. */
  readonly effects: readonly Finding[];
}

/** Every finding is in exactly one group. Notes cause nothing, because they may be about the past. */
export function fold(findings: readonly Finding[]): Folded[] {
  const byId = new Map<string, Finding>();
  // Of several findings with one ID, those that list the ID as a possible cause only repeat another one.
  const repeats = ({ id = '', possibleCauses }: Finding): number => (possibleCauses?.includes(id) ? 1 : 0);
  for (const finding of findings.toSorted((a, b) => repeats(a) - repeats(b))) {
    if (finding.id === undefined || finding.severity === 'info') continue;
    for (const id of [finding.id, finding.id.split('/')[0]!]) if (!byId.has(id)) byId.set(id, finding);
  }
  const causeOf = new Map<Finding, Finding>();
  const rootOf = (finding: Finding): Finding => {
    const cause = causeOf.get(finding);
    return cause === undefined ? finding : rootOf(cause);
  };
  for (const finding of findings) {
    const causes = (finding.possibleCauses ?? []).flatMap((id) => byId.get(id) ?? []);
    // A finding is never an effect of its own effects.
    const cause = causes.find((each) => rootOf(each) !== finding);
    if (cause !== undefined) causeOf.set(finding, cause);
  }
  const groups = new Map(findings.flatMap((each) => (causeOf.has(each) ? [] : [[each, [] as Finding[]]])));
  for (const effect of causeOf.keys()) groups.get(rootOf(effect))!.push(effect);
  return Array.from(groups, ([cause, effects]) => ({ cause, effects }));
}

/**
 * The flat list for the API and for JSON. Each effect names its cause in `causedBy`, and has the fix of that
 * cause.
 */
export function withCauses(findings: readonly Finding[]): Finding[] {
  const causeOf = new Map(
    fold(findings).flatMap(({ cause, effects }) => effects.map((effect) => [effect, cause] as const)),
  );
  return findings.map((finding) => {
    const cause = causeOf.get(finding);
    return cause === undefined ? finding : { ...finding, cure: cause.cure, causedBy: cause.id };
  });
}

const SEVERITIES = ['error', 'warn', 'info'] as const;

/** The groups for people to read, most severe first. A cause is shown as severe as its worst effect. */
export function foldWorstFirst(findings: readonly Finding[]): Folded[] {
  const rank = ({ severity }: Finding): number => SEVERITIES.indexOf(severity);
  const groups = fold(findings).map(({ cause, effects }) => {
    const worstFirst = effects.toSorted((a, b) => rank(a) - rank(b));
    const severity = SEVERITIES[Math.min(rank(cause), rank(worstFirst[0] ?? cause))]!;
    return { cause: { ...cause, severity }, effects: worstFirst };
  });
  return groups.sort((a, b) => rank(a.cause) - rank(b.cause));
}
