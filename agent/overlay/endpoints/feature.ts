/** Opens the endpoint store with its links and its guard, and restores the endpoints of the earlier run. */
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { checkContainers } from './container-checks.ts';
import { checkDisplaced } from './displaced.ts';
import type { Endpoint } from './endpoint.ts';
import { Endpoints } from './endpoints.ts';
import type { EndpointsOptions } from './endpoints.ts';
import { Links } from './links.ts';
import type { LinksOptions } from './links.ts';
import { followMergedNetworks } from './merged-networks.ts';
import type { Loss } from './losses.ts';
import { PortGuard } from './port-guard.ts';
import type { PortGuardOptions } from './port-guard.ts';

/** What the store needs from a runtime's adapter, which is opened later. */
export interface Runtime {
  readonly name: string;
  /**
   * The addresses that the runtime got in the earlier run and has not released, besides those that endpoints
   * claim.
   */
  readonly claimed?: readonly ClaimedAddress[];
  /**
   * Whether the endpoint's container may change its own addresses. Rejects if the runtime does not respond.
   */
  readonly isNetAdmin?: (endpoint: Endpoint) => Promise<boolean>;
  /**
   * False if the path no longer leads to the container's namespace. A runtime that may use a path twice needs
   * this. Never rejects.
   */
  readonly hasNamespace?: (loss: Pick<Loss, 'netns' | 'netnsIdentity'>) => Promise<boolean>;
}

export interface ClaimedAddress {
  readonly network: string;
  readonly ip: string;
}

export interface EndpointsFeatureOptions extends Pick<
  EndpointsOptions,
  'journal' | 'losses' | 'drainMarks' | 'egress' | 'rulesKnown' | 'tapRecovery' | 'wantsVeth' | 'log'
> {
  readonly self: string;
  readonly runtimes: readonly Runtime[];
  readonly networks: LinksOptions['networks'] & PortGuardOptions['networks'];
  readonly portPolicy: LinksOptions['portPolicy'];
  readonly addresses: EndpointsOptions['addresses'] & { restore(held: Iterable<ClaimedAddress>): void };
  readonly isVirtual: PortGuardOptions['isVirtual'];
  readonly dataplane: PortGuardOptions['dataplane'];
  readonly reconciler: LinksOptions['reconciler'] & PortGuardOptions['reconciler'];
}

export class EndpointsFeature implements Feature {
  readonly endpoints: Endpoints;
  readonly links: Links;
  readonly #options: EndpointsFeatureOptions;
  readonly #guard: PortGuard;
  readonly #unwatch: Unwatch;

  constructor(options: EndpointsFeatureOptions) {
    const { runtimes, networks, addresses } = (this.#options = options);
    const links = (this.links = new Links(options));
    const endpoints = (this.endpoints = new Endpoints({ ...options, links, networks: networks.local }));
    addresses.restore([
      ...endpoints.list().flatMap(({ network, claimed = [] }) => claimed.map((ip) => ({ network, ip }))),
      ...runtimes.flatMap(({ claimed = [] }) => claimed),
    ]);
    const isNetAdmin = async (endpoint: Endpoint): Promise<boolean> =>
      (await runtimes.find(({ name }) => name === endpoint.runtime)?.isNetAdmin?.(endpoint)) ?? false;
    this.#guard = new PortGuard({ ...options, endpoints, links, isNetAdmin });
    this.#unwatch = followMergedNetworks(endpoints, networks.local, options.log);
  }

  async findings(): Promise<Finding[]> {
    const { reconciler, self } = this.#options;
    const checks = [checkContainers(this.links), checkDisplaced(this.links, reconciler.view, self)];
    return [...this.#guard.findings(), ...(await Promise.all(checks)).flat()];
  }

  /** The TAPs stay, so that containers keep their interfaces. */
  close(): void {
    this.#unwatch();
    this.#guard.close();
    this.links.stop();
  }
}
