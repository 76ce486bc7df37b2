/**
 * Builds the listings of networks for users: those that this host is attached to, and the others in the
 * cluster.
 */
import type { ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import type { StateNode } from '../../../../proto/state/interface.ts';
import type { SwimNode } from '../../../../proto/swim/interface.ts';
import { sortBy } from '../../../platform/base/sort-by.ts';
import type { RunningConfig } from '../../../platform/config/running.ts';
import { conflictsOf, describeConflict } from '../definitions/conflicts.ts';
import { definitionOf } from '../definitions/definition-of.ts';
import type { EgressTable } from '../local/egress.ts';
import type { NetworkDefinitions } from '../definitions/definitions.ts';
import { egressHostsOf } from '../egress-via.ts';
import { hostGatewayOf } from '../host-gateway.ts';
import type { JoinedNetwork } from '../local/joined.ts';
import { optionOf, optionTexts } from '../options.ts';
import { describeRefused } from '../subnets/routing.ts';
import { overlapText, overlapWarnings } from '../subnets/route-overlaps.ts';
import type { NetworkDetail, NetworkSummary } from '../schemas.ts';

export interface NetworkViewParts {
  readonly running: RunningConfig;
  readonly swim: Pick<SwimNode, 'self'>;
  readonly state: Pick<StateNode, 'interested'>;
  readonly definitions: NetworkDefinitions;
  readonly joined: () => readonly JoinedNetwork[];
  /** The number of forwarding entries for each VNI. */
  readonly macs: () => ReadonlyMap<number, number>;
  readonly egress: Pick<EgressTable, 'working'>;
}

export class NetworkView {
  readonly #parts: NetworkViewParts;

  constructor(parts: NetworkViewParts) {
    this.#parts = parts;
  }

  /** Lists the networks that this host is attached to, and the others in the cluster. */
  list(): NetworkSummary[] {
    const macs = this.#parts.macs();
    const rows = this.#parts.joined().map((joined) => this.#summaryOfJoined(joined, macs));

    const known = new Set(rows.map(({ name, id }) => `${name} ${id}`));
    const { networks, apart } = this.#parts.definitions.resolution;
    for (const network of [...networks, ...apart]) {
      const summary = this.#summary(network);
      if (!known.has(`${summary.name} ${summary.id}`)) rows.push(summary);
    }

    return rows;
  }

  find(nameOrId: string): NetworkDetail | undefined {
    const { definitions, running } = this.#parts;
    const joined = this.#parts.joined().find(({ name, id }) => name === nameOrId || id === nameOrId);
    const resolved = (joined && this.#resolvedOf(joined)) ?? definitions.resolve(nameOrId);
    if (joined === undefined && resolved === undefined) return undefined;

    const macs = this.#parts.macs();
    const here = joined ?? this.#parts.joined().find((own) => this.#resolvedOf(own) === resolved);
    const summary = here === undefined ? this.#summary(resolved!) : this.#summaryOfJoined(here, macs);
    const { name, vni } = summary;

    const unrouted = definitions.routing.refused.filter(({ network }) => network === resolved);
    const warnings = [
      ...overlapWarnings(summary, running.now.isKubernetes),
      ...unrouted.map(describeRefused).map(overlapText),
    ];

    return {
      ...summary,
      ...(warnings.length > 0 && { warnings }),
      ...(resolved === undefined ? gatewayOf(here?.gateway) : this.#definition(resolved)),
      ...(here?.ipRange === undefined ? {} : { ipRange: here.ipRange }),
      exits:
        resolved === undefined
          ? []
          : this.#parts.egress.working(resolved.id).map((family) => `IPv${family}` as const),
      members: this.#otherHostsOn(vni, resolved),
      staticPeers: sortBy(
        running.now.staticPeers.filter((peer) => peer.network === name),
        ({ ip }) => ip,
      ).map(({ ip, macs: peerMacs }) => ({ ip, macs: [...peerMacs] })),
    };
  }

  #definition(
    network: ResolvedNetwork,
  ): Omit<NetworkDetail, keyof NetworkSummary | 'exits' | 'members' | 'staticPeers'> {
    const { definitions } = this.#parts;
    const definition = definitionOf(network);
    const { labels, createdBy } = definition;

    // A host becomes the gateway of a configured network only for containers of the Docker driver.
    const defaultOf = (family: 4 | 6): string | undefined =>
      createdBy === '' ? undefined : hostGatewayOf(definition, family);
    const { gateway = defaultOf(4), gateway6 = defaultOf(6) } = definition;
    const defaultGateways = [gateway, gateway6]
      .filter((ip) => ip !== undefined)
      .filter((ip) => ip !== definition.gateway && ip !== definition.gateway6);

    return {
      ...(defaultGateways.length > 0 && { defaultGateways }),
      ...gatewayOf(gateway ?? gateway6),
      ...(gateway !== undefined && gateway6 !== undefined && { gateway6 }),
      labels: { ...labels },
      ...(createdBy !== '' && { createdBy }),
      configuredOn: [...network.definers],
      uses: definitions.uses.of(network),
      conflicts: conflictsOf(network, definitions.resolution).map((conflict) =>
        describeConflict(conflict, (id) => definitions.uses.isInUse(id)),
      ),
    };
  }

  #summaryOfJoined(joined: JoinedNetwork, macs: ReadonlyMap<number, number>): NetworkSummary {
    const { name, vni, tap, mtu, subnet, encrypted } = joined;
    const resolved = this.#resolvedOf(joined);
    const rest = resolved && this.#summary(resolved);

    return {
      ...(rest ?? { id: joined.id, internal: false, status: 'conflict' as const }),
      name,
      vni,
      ...(tap === undefined ? {} : { tap }),
      mtu,
      ...(subnet === undefined ? {} : { subnet }),
      encrypted,
      peers: this.#otherHostsOn(vni, resolved).length,
      macs: macs.get(vni) ?? 0,
    };
  }

  /**
   * The cluster's definition of an attached network. Undefined if another network with this name won a
   * conflict.
   */
  #resolvedOf({ id }: JoinedNetwork): ResolvedNetwork | undefined {
    return this.#parts.definitions.resolve(id);
  }

  #summary(network: ResolvedNetwork): NetworkSummary {
    const { id, name, vni, mtu, subnet, subnet6, encrypted, internal, labels } = definitionOf(network);
    const firstSubnet = subnet ?? subnet6;
    const hasConflict = conflictsOf(network, this.#parts.definitions.resolution).length > 0;
    const options = optionTexts({ labels });
    const egressHosts = egressHostsOf(labels);

    return {
      name,
      vni,
      mtu,
      ...(firstSubnet !== undefined && { subnet: firstSubnet }),
      ...(subnet !== undefined && subnet6 !== undefined && { subnet6 }),
      encrypted,
      id,
      internal,
      routed: optionOf({ labels }, 'routed'),
      mesh: optionOf({ labels }, 'mesh'),
      policy: optionOf({ labels }, 'policy'),
      options: internal ? ['internal', ...options] : options,
      ...(egressHosts.length > 0 && { egressHosts }),
      status: hasConflict ? 'conflict' : 'ok',
      peers: this.#otherHostsOn(vni, network).length,
    };
  }

  /** Other live hosts in a network, sorted, without those that use its VNI for another one. */
  #otherHostsOn(vni: number, network: ResolvedNetwork | undefined): string[] {
    const { state, swim, definitions } = this.#parts;
    const foreign = network === undefined ? new Set<string>() : definitions.uses.otherUsersOfVni(network);
    return state
      .interested(vni)
      .filter((name) => name !== swim.self.name && !foreign.has(name))
      .sort();
  }
}

function gatewayOf(gateway: string | undefined): { gateway?: string } {
  return gateway === undefined ? {} : { gateway };
}
