/**
 * Judges the real clients of proxied connections by a copy of the container's ingress rules. The packet core
 * sees such a connection as one from this host, so without this check a rule for `host` would admit every
 * machine that reaches the proxy.
 *
 * The core still judges the proxy's own connection. That is the only check for clients on this host's
 * loopback address, for containers, which count as `host` at a published port, and for mesh ports, whose
 * backend is not known yet.
 */
import { PrefixSet, coversPort, hasPeer } from '../../../../proto/policy/match.ts';
import type { PolicyRule, SetMember } from '../../../../proto/policy/rows.ts';
import type { PolicyEnforcer } from '../../policy/interface.ts';
import type { Address } from './proxy.ts';

/** Plain data, which the main thread sends to the proxy thread. */
export interface ClientRules {
  /** The prefixes of the clients that count as this host. */
  readonly exempt: readonly string[];
  /** The ingress rules by the container's address. The clients of other containers are not checked. */
  readonly ingress: ReadonlyMap<string, readonly PolicyRule[]>;
  readonly sets: ReadonlyMap<string, readonly SetMember[]>;
}

export const NO_CLIENT_RULES: ClientRules = { exempt: [], ingress: new Map(), sets: new Map() };
const LOOPBACK = ['127.0.0.0/8', '::1'];

/**
 * Includes the endpoints that have only asked for ports, so that their rules reach the proxy before their
 * listeners open.
 */
export function clientRulesOf(policy: Pick<PolicyEnforcer, 'list' | 'members'>): ClientRules {
  const all = policy.list();
  const ingress = new Map<string, readonly PolicyRule[]>();
  const sets = new Map<string, readonly SetMember[]>();
  for (const { endpoint, rows } of all) {
    if ((endpoint.published ?? endpoint.portRequest) === undefined) continue;
    if (rows === undefined || rows.ingress === 'open' || rows.isAudit === true) continue;
    for (const ip of endpoint.ips) ingress.set(ip, rows.ingress);
    // A member with an owner is a container, and never matches a client from outside.
    for (const { peer } of rows.ingress)
      if ('set' in peer)
        sets.getOrInsertComputed(peer.set, () =>
          policy.members(peer.set).filter(({ owner }) => owner === undefined),
        );
  }
  if (ingress.size === 0) return NO_CLIENT_RULES;
  const subnets = all.flatMap(({ network }) => [network.subnet ?? [], network.subnet6 ?? []].flat());
  return { exempt: [...LOOPBACK, ...new Set(subnets)], ingress, sets };
}

export class ClientFilter {
  readonly #rules: ClientRules;
  readonly #exempt: PrefixSet;

  constructor(rules: ClientRules) {
    this.#rules = rules;
    this.#exempt = new PrefixSet(rules.exempt.map((prefix) => ({ prefix })));
  }

  /** `client` may have the zone of a link-local address. */
  admits(client: string, protocol: 'tcp' | 'udp', to: Address): boolean {
    const { ingress, sets } = this.#rules;
    const rules = ingress.get(to.ip);
    if (rules === undefined) return true;
    const address = client.split('%')[0]!;
    return (
      this.#exempt.has(address) ||
      rules.some(
        (rule) => coversPort(rule, protocol, to.port) && hasPeer(rule, (set) => sets.get(set) ?? [], address),
      )
    );
  }
}
