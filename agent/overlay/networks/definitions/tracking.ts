/**
 * Selects the networks whose records this host tracks without being attached: for routing, mesh ports,
 * outbound access and readers.
 */
import type { ResolvedNetwork } from '../../../../proto/networks/resolve.ts';
import { originOf } from '../../../../proto/networks/resolve.ts';
import { egressHostsOf } from '../egress-via.ts';
import { gatewayObstacle } from '../host-gateway.ts';
import type { NetworkDefinition } from '../interface.ts';
import { optionOf } from '../options.ts';
import { olderFirst, selectTracked } from '../subnets/routing.ts';
import type { DefinitionsContext } from './context.ts';
import { definitionOf } from './definition-of.ts';

/** Why a host tracks a network: to read its records, or to open mesh ports without the option `mesh`. */
type Purpose = 'reading' | 'ports';

export class NetworkTracking {
  /** The IDs of the networks that were requested for each purpose. */
  readonly #requested: Record<Purpose, ReadonlySet<string>> = { reading: new Set(), ports: new Set() };
  readonly #context: DefinitionsContext;

  constructor(context: DefinitionsContext) {
    this.#context = context;
  }

  /** Replaces the networks that are tracked for this purpose. Call `joined.updateTracked` afterwards. */
  request(purpose: Purpose, ids: readonly string[]): void {
    this.#requested[purpose] = new Set(ids);
  }

  /** The networks that this host may use and that have `--opt mesh` or a published service, oldest first. */
  get mesh(): readonly ResolvedNetwork[] {
    const isPublished = (network: ResolvedNetwork): boolean =>
      [network.id, ...network.aliases].some((id) => this.#requested.ports.has(id)) &&
      gatewayObstacle(definitionOf(network)) === undefined;
    return this.#granted(this.#context.definitions.resolution.networks)
      .filter((network) => optionOf(originOf(network) ?? {}, 'mesh') || isPublished(network))
      .sort(olderFirst);
  }

  /**
   * Selects the networks that this host tracks without being attached to them. See `selectTracked` in
   * routing.ts for the parameters.
   */
  select(
    attachedIds: ReadonlySet<string>,
    trackedIds: ReadonlySet<string>,
    most: number,
  ): { readonly tracked: readonly NetworkDefinition[]; readonly untracked: readonly NetworkDefinition[] } {
    const { definitions, self, isIngress, uncounted, keeper } = this.#context;
    const served = this.#granted([
      ...definitions.resolution.networks,
      ...definitions.resolution.apart,
    ]).filter((network) => egressHostsOf(originOf(network)?.labels).includes(self));
    const mesh = isIngress === true ? this.mesh : [];
    const viewed = this.#granted([...this.#requested.reading].flatMap((id) => definitions.resolve(id) ?? []));
    const wanted = [...served, ...mesh, ...viewed];

    const routing = { ...definitions.routing, networks: this.#granted(definitions.routing.networks) };
    const uses = uncounted?.addTo(keeper.uses) ?? keeper.uses;
    const { tracked, untracked } = selectTracked(routing, attachedIds, trackedIds, uses, most, wanted);
    return { tracked: tracked.map(definitionOf), untracked: untracked.map(definitionOf) };
  }

  #granted(networks: readonly ResolvedNetwork[]): ResolvedNetwork[] {
    return networks.filter(({ value }) => this.#context.role.mayUse(value.name));
  }
}
