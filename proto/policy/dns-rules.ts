/**
 * What the rules `dns:NAME` and `dns:*.NAME` mean: which names a container may resolve, and which of the
 * addresses in a response it may then reach.
 */
import { classOf, isInAny } from './classes.ts';
import type { CompiledPolicy } from './compile.ts';
import { MACHINE_LOCAL } from './internet.ts';
import { needsAllNames } from './rules.ts';
import type { Rule } from './rules.ts';

/**
 * No name opens these ranges. They lead to the host itself, to virtual IPs or to a cloud's metadata service.
 */
const NEVER = ['0.0.0.0/8', '127.0.0.0/8', '240.0.0.0/4', '::1/128', ...MACHINE_LOCAL];

type NamePolicy = Pick<CompiledPolicy, 'state' | 'rows' | 'dns'>;

/** Which rules can allow an address: all, only those without a wildcard, or none. */
export type AddressScope = 'public' | 'private' | 'never';

export function isWildcard(pattern: string): boolean {
  return pattern.startsWith('*.');
}

/** `name` is in lower case. A wildcard matches at any depth, but not the domain itself. */
export function matchesName(pattern: string, name: string): boolean {
  return isWildcard(pattern) ? name.endsWith(pattern.slice(1)) : name === pattern;
}

/**
 * What happens to a query for an outside name. `policies` are those of the container on all its networks.
 *
 * - `named`: a rule has the name.
 * - `open`: the container may resolve it anyway.
 * - `denied`: the container may resolve only the names of its `dns:` rules, if it has any.
 * - `pending`, `invalid`: the container's rules are not known, or do not parse.
 */
export function judgeName(
  policies: readonly NamePolicy[],
  name: string,
): 'named' | 'open' | 'denied' | 'pending' | 'invalid' {
  for (const { dns } of policies)
    for (const pattern of dns?.sets.keys() ?? []) if (matchesName(pattern, name)) return 'named';
  const state = filteringPolicy(policies)?.state;
  if (state === undefined) return 'open';
  return state === 'pending' || state === 'invalid' ? state : 'denied';
}

/**
 * The policy that keeps a container from resolving the names that no rule has. A rule for addresses needs DNS
 * to find them, so only a `dns:` rule filters beside it.
 */
export function filteringPolicy<Policy extends NamePolicy>(policies: readonly Policy[]): Policy | undefined {
  const enforced = policies.filter(({ rows }) => rows?.isAudit !== true);
  const closed =
    enforced.find(({ state }) => state === 'pending') ?? enforced.find(({ state }) => state === 'invalid');
  if (closed !== undefined || policies.some(({ dns }) => dns?.allowsAllNames)) return closed;
  const byDnsRule = enforced.find(({ rows }) => rows?.rejects);
  if (byDnsRule !== undefined || policies.some(({ dns }) => dns?.allowsAddresses)) return byDnsRule;
  return enforced.find(({ dns }) => dns !== undefined);
}

/** Whether a container with these egress rules may resolve only the names in them, once they are enforced. */
export function filtersNames(rules: readonly Pick<Rule, 'peer'>[]): boolean {
  return filtersByDnsRules(rules) || rules.every(({ peer }) => peer.kind === 'name' || peer.kind === 'any');
}

/** Whether these egress rules filter names, and have some. The host then forwards all queries that leave. */
export function filtersByDnsRules(rules: readonly Pick<Rule, 'peer'>[]): boolean {
  return rules.some(({ peer }) => peer.kind === 'dns') && !rules.some(({ peer }) => needsAllNames(peer));
}

/** Whether a container with these egress rules may resolve the name. */
export function mayResolve(rules: readonly Pick<Rule, 'peer'>[], name: string): boolean {
  return (
    !filtersNames(rules) || rules.some(({ peer }) => peer.kind === 'dns' && matchesName(peer.pattern, name))
  );
}

/**
 * Whether the pattern `wide` allows every address that `narrow` does. Only an exact name allows private ones.
 */
export function includesPattern(wide: string, narrow: string): boolean {
  return wide === narrow || (isWildcard(narrow) && matchesName(wide, narrow));
}

/** Anybody may be able to create a name below a wildcard, and to give it any address. */
export function scopeOf(ip: string): AddressScope {
  const kind = classOf(ip);
  if (kind === 'internet') return 'public';
  return kind === 'link' || isInAny(NEVER, ip) ? 'never' : 'private';
}
