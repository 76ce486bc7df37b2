/** Derives the facts that policy needs from the cluster's network definitions. */
import { compilePolicy } from '../../../proto/policy/compile.ts';
import type { CompiledPolicy, Placement, PolicyNetwork } from '../../../proto/policy/compile.ts';
import { policyOf } from '../endpoints/endpoint.ts';
import type { Endpoint } from '../endpoints/endpoint.ts';
import { definitionOf } from '../networks/definitions/definition-of.ts';
import type { NetworkDefinitions } from '../networks/definitions/definitions.ts';
import { hostAddressOf } from '../networks/host-gateway.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import { optionOf } from '../networks/options.ts';
import type { KeptRules } from './rule-store.ts';

export type Definitions = Pick<NetworkDefinitions, 'resolution' | 'routing' | 'resolve' | 'all'>;

export interface PlacedNetwork extends Placement {
  readonly definition: NetworkDefinition;
}

export class PolicyNetworks {
  readonly #definitions: Definitions;
  readonly #rules: Pick<KeptRules, 'get' | 'gapOf'>;
  /** The results of `find`, by the text that was looked up. They are valid for this resolution. */
  #found = new Map<string, PlacedNetwork | undefined>();
  #resolution: Definitions['resolution'] | undefined;

  constructor(definitions: Definitions, rules: Pick<KeptRules, 'get' | 'gapOf'>) {
    this.#rules = rules;
    this.#definitions = definitions;
  }

  /** The networks of the whole cluster that have a mode. */
  withMode(): PolicyNetwork[] {
    return this.#definitions
      .all()
      .flatMap((definition) => (optionOf(definition, 'policy') === 'off' ? [] : factsOf(definition)));
  }

  find(nameOrId: string): PlacedNetwork | undefined {
    const { resolution } = this.#definitions;
    if (resolution !== this.#resolution) this.#found = new Map();
    this.#resolution = resolution;
    const found = this.#found.get(nameOrId) ?? this.#place(nameOrId);
    if (found !== undefined) this.#found.set(nameOrId, found);
    return found;
  }

  /**
   * The network whose frames a joined network exchanges. A configured network that has lost its name in a
   * conflict has no definition, and is connected to the network with its VNI
   * (proto/networks/vni-resolver.ts).
   */
  behind({ id, vni }: { readonly id: string; readonly vni: number }): PolicyNetwork | undefined {
    const definitionId =
      this.#definitions.resolve(id)?.id ?? this.#definitions.all().find((other) => other.vni === vni)?.id;
    return definitionId === undefined ? undefined : this.find(definitionId)?.network;
  }

  /** Returns undefined if the endpoint's network is not known. */
  compile(endpoint: Endpoint, dnsServers?: readonly string[]): CompiledPolicy | undefined {
    const placed = this.find(endpoint.network);
    if (placed === undefined) return undefined;
    const { name } = placed.network;
    return compilePolicy(policyOf(endpoint), {
      ...placed,
      endpoint: endpoint.id,
      stored: this.#rules.get(name)?.rules,
      areRulesMissing: this.#rules.gapOf(name) === 'missing',
      hasGatewayDns: endpoint.hasGatewayDns,
      dnsServers,
    });
  }

  #place(nameOrId: string): PlacedNetwork | undefined {
    const resolved = this.#definitions.resolve(nameOrId);
    if (resolved === undefined) return undefined;
    const definition = definitionOf(resolved);
    const network = factsOf(definition);
    const { networks } = this.#definitions.routing;
    // Encrypted networks are routed only to each other.
    const others = networks.includes(resolved)
      ? networks.filter((other) => other !== resolved && other.value.encrypted === definition.encrypted)
      : [];
    return {
      definition,
      network,
      reached: [network, ...others.map((other) => factsOf(definitionOf(other)))],
    };
  }
}

function factsOf(definition: NetworkDefinition): PolicyNetwork {
  const { id, name, vni, subnet, subnet6 } = definition;
  const subnets = [subnet, subnet6].filter((each) => each !== undefined);
  const gateways = [hostAddressOf(definition, 4), hostAddressOf(definition, 6)].filter(
    (ip) => ip !== undefined,
  );
  return { id, name, vni, mode: optionOf(definition, 'policy'), subnets, gateways };
}
