/**
 * Decides how the proxy treats a client of a container or mesh port on a network with a policy mode. The
 * packet core sees only the proxy's own connection, which a rule for `host` would admit.
 *
 * So the proxy connects from the stand-in address (gateway/client-table.ts) for every client that is not a
 * program of this host, and the core judges that address as `outside`. For a container of this host, the
 * proxy also checks the real client against a copy of the ingress rules. The rules of a mesh port are unknown
 * here, because its backend is not chosen yet.
 */
import { STAND_INS } from '../../../../proto/policy/classes.ts';
import { isForHosts } from '../../../../proto/policy/compile.ts';
import { PrefixSet, coversPort, hasPeer } from '../../../../proto/policy/match.ts';
import type { PolicyRule, SetMember } from '../../../../proto/policy/rows.ts';
import { ipFamily } from '../../../platform/config/address.ts';
import type { PolicyEnforcer } from '../../policy/interface.ts';
import { destinationKey, isOwnClient } from './own-clients.ts';
import type { Address, Client } from './proxy.ts';

/** Plain data, which the main thread sends to the proxy thread. */
export interface ClientRules {
  /** The prefixes of the clients whose own address no rule matches at a published port. */
  readonly hidden: readonly string[];
  /** By the address of each container on a network with a mode. The list omits the rules for hosts. */
  readonly containers: ReadonlyMap<string, { ingress: readonly PolicyRule[] | 'open'; isAudit: boolean }>;
  readonly sets: ReadonlyMap<string, readonly SetMember[]>;
  /** The `destinationKey` of each mesh port of a network with a mode. */
  readonly meshPorts: ReadonlySet<string>;
}

/** With `as-host`, the proxy connects from an address of this host, or from the gateway address. */
export type Treatment = 'as-host' | 'as-outside' | 'denied';

export const NO_CLIENT_RULES: ClientRules = {
  hidden: [],
  containers: new Map(),
  sets: new Map(),
  meshPorts: new Set(),
};
const LOOPBACK = ['127.0.0.0/8', '::1'];

/**
 * Includes the endpoints that have only asked for ports, so that their rules reach the proxy before their
 * listeners open.
 */
export function clientRulesOf(
  policy: Pick<PolicyEnforcer, 'list' | 'members'>,
): Omit<ClientRules, 'meshPorts'> {
  const all = policy.list();
  const containers = new Map<string, { ingress: readonly PolicyRule[] | 'open'; isAudit: boolean }>();
  const sets = new Map<string, readonly SetMember[]>();
  for (const { endpoint, rows } of all) {
    if (rows === undefined || (endpoint.published ?? endpoint.portRequest) === undefined) continue;
    const ingress = rows.ingress === 'open' ? 'open' : rows.ingress.filter((rule) => !isForHosts(rule));
    for (const ip of endpoint.ips) containers.set(ip, { ingress, isAudit: rows.isAudit === true });
    // A member with an owner is a container, and never matches a client from outside.
    for (const { peer } of ingress === 'open' ? [] : ingress)
      if ('set' in peer)
        sets.getOrInsertComputed(peer.set, () =>
          policy.members(peer.set).filter(({ owner }) => owner === undefined),
        );
  }
  if (containers.size === 0) return { hidden: [], containers, sets };
  const subnets = all.flatMap(({ network }) => [network.subnet ?? [], network.subnet6 ?? []].flat());
  return { hidden: [...LOOPBACK, ...new Set(subnets)], containers, sets };
}

export class ClientFilter {
  readonly #rules: ClientRules;
  readonly #hidden: PrefixSet;

  constructor(rules: ClientRules) {
    this.#rules = rules;
    this.#hidden = new PrefixSet(rules.hidden.map((prefix) => ({ prefix })));
  }

  /** The client's address may have the zone of a link-local address. */
  treatmentOf(client: Client, protocol: 'tcp' | 'udp', { ip, port }: Address): Treatment {
    const { containers, sets, meshPorts } = this.#rules;
    if (isOwnClient(client, protocol)) return 'as-host';
    if (meshPorts.has(destinationKey({ ip, port: { protocol, number: port } }))) return 'as-outside';

    const container = containers.get(ip);
    if (container === undefined) return 'as-host';
    const { ingress, isAudit } = container;
    const address = client.ip.split('%')[0]!;
    if (ingress === 'open' || this.#hidden.has(address)) return 'as-outside';

    const admits = (source: string): boolean =>
      ingress.some(
        (rule) => coversPort(rule, protocol, port) && hasPeer(rule, (set) => sets.get(set) ?? [], source),
      );
    if (!admits(address)) return isAudit ? 'as-outside' : 'denied';
    // A rule for just the client's own address does not match the stand-in address.
    return admits(STAND_INS[ipFamily(ip)]) ? 'as-outside' : 'as-host';
  }
}
