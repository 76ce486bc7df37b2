/**
 * Disconnects a container whose address another container has, or whose network this host may not use. It
 * also records why containers lose their interfaces, and reports these containers to the doctor. This works
 * in the same way for all runtimes.
 */
import { parseMac } from '../../../proto/state/values/mac.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { LastFailure } from '../../platform/base/last-failure.ts';
import type { Log } from '../../platform/base/log.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { namespaceExists } from '../../platform/io/netns.ts';
import { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { openOnce } from '../../platform/io/sockets/socket-source.ts';
import type { NetworkDefinitions } from '../networks/definitions/definitions.ts';
import { nameOf } from './endpoint.ts';
import type { Endpoint } from './endpoint.ts';
import type { Endpoints } from './endpoints.ts';
import type { ClaimedAddress, Runtime } from './feature.ts';
import { NETWORK_DENIED, NETWORK_REMOVED, describeLoss } from './losses.ts';
import type { Loss } from './losses.ts';

export interface DisconnectionsOptions {
  readonly endpoints: Pick<Endpoints, 'get' | 'list' | 'watch' | 'remove' | 'isOpen' | 'losses'>;
  readonly definitions: Pick<
    NetworkDefinitions,
    'find' | 'isGone' | 'isDenied' | 'saved' | 'changed' | 'role'
  >;
  /** Signals an address of a local container that its owner has given to another container. */
  readonly duplicate: Watchable<ClaimedAddress>;
  /** Signals the ID of a network whose shared TAP the operator has removed. */
  readonly detached: Watchable<string>;
  readonly runtimes: readonly Runtime[];
  readonly log: Log;
}

const CHECK_SECONDS = 2;

export class Disconnections implements Feature {
  readonly close: Unwatch;
  readonly #options: DisconnectionsOptions;
  readonly #failure: LastFailure;

  constructor(options: DisconnectionsOptions) {
    const { endpoints, definitions, duplicate, detached, log } = options;
    this.#options = options;
    this.#failure = new LastFailure(log, 'cannot disconnect a container; retrying');
    this.close = unwatchAll(
      duplicate.watch((address) => this.#handleDuplicate(address)),
      detached.watch((network) => {
        for (const endpoint of this.#endpointsOn(network))
          if (endpoint.link === 'shared') this.#record(endpoint, 'the TAP of the network was detached');
      }),
      definitions.changed.watch(() => this.#recordRemovedNetworks()),
      definitions.changed.watch(() => this.#removeDenied()),
      endpoints.watch(({ after }) => after && this.#handleAttached(after)),
      everySeconds(CHECK_SECONDS, () => this.#check()),
    );
    this.#recordRemovedNetworks();
  }

  async findings(): Promise<Finding[]> {
    const { endpoints, definitions } = this.#options;
    const findings: Finding[] = [];
    for (const loss of endpoints.losses.list()) {
      if (endpoints.isOpen(loss.id) || !(await this.#isRunning(loss))) continue;
      const { what, fix } = describeLoss(loss);
      const isDenied = loss.cause === NETWORK_DENIED && !definitions.role.mayUse(loss.network);
      const first = 'Remove the container from the network, or grant this host the network.';
      const cure = isDenied ? `${first} ${definitions.role.grantAdvice(loss.network)} ${fix}` : fix;
      findings.push({ check: 'interface', severity: 'error', what, cure });
    }
    return limited(findings);
  }

  async #isRunning(loss: Loss): Promise<boolean> {
    const runtime = this.#options.runtimes.find(({ name }) => name === loss.runtime);
    return namespaceExists(loss.netns) && (await runtime?.hasNamespace?.(loss)) !== false;
  }

  /** The endpoints of a merged network may still have its former ID. */
  #endpointsOn(id: string): Endpoint[] {
    const { endpoints, definitions } = this.#options;
    return endpoints.list().filter(({ network }) => definitions.find(network)?.id === id);
  }

  #handleDuplicate({ network, ip }: ClaimedAddress): void {
    for (const endpoint of this.#endpointsOn(network).filter(({ ips }) => ips.includes(ip))) {
      this.#record(endpoint, `another container has its address ${ip}`, true);
      void this.#remove(endpoint);
    }
  }

  #recordRemovedNetworks(): void {
    const { endpoints, definitions } = this.#options;
    for (const endpoint of endpoints.list())
      if (definitions.isGone(endpoint.network) && definitions.find(endpoint.network) === undefined)
        this.#record(endpoint, NETWORK_REMOVED);
  }

  /** The endpoint goes too, because its addresses may belong to other containers when the grant returns. */
  #removeDenied(): void {
    const { endpoints, definitions } = this.#options;
    for (const endpoint of endpoints.list().filter(({ network }) => definitions.isDenied(network))) {
      this.#record(endpoint, NETWORK_DENIED, true);
      void this.#remove(endpoint);
    }
  }

  /** The first cause stays. */
  #record(endpoint: Endpoint, cause: string, removesEndpoint = false): void {
    const { losses } = this.#options.endpoints;
    const { id, sinceMs, runtime, netns, netnsIdentity } = endpoint;
    if (netns === undefined || losses.get(id)?.sinceMs === sinceMs) return;
    const [container, network] = [nameOf(endpoint), this.#networkNameOf(endpoint)];
    losses.add({ id, sinceMs, runtime, netns, netnsIdentity, container, network, cause, removesEndpoint });
  }

  #networkNameOf({ network }: Endpoint): string {
    const { definitions } = this.#options;
    return (
      (definitions.find(network) ?? definitions.saved().gone.find(({ id }) => id === network))?.name ??
      network
    );
  }

  /** An endpoint gets its workload when its interface is complete. */
  #handleAttached(endpoint: Endpoint): void {
    const { losses } = this.#options.endpoints;
    if (endpoint.workload === undefined) return;
    for (const { id, sinceMs, netns, network } of losses.list()) {
      const isSamePlace = netns === endpoint.netns && network === this.#networkNameOf(endpoint);
      const isReplaced =
        id === endpoint.id ? sinceMs !== endpoint.sinceMs : isSamePlace && endpoint.sinceMs > sinceMs;
      if (isReplaced) losses.delete(id);
    }
  }

  #check(): void {
    const { endpoints } = this.#options;
    for (const { id, sinceMs, netns, removesEndpoint } of endpoints.losses.list()) {
      const endpoint = endpoints.get(id);
      if (!namespaceExists(netns)) endpoints.losses.delete(id);
      else if (removesEndpoint === true && endpoint?.sinceMs === sinceMs) void this.#remove(endpoint);
    }
    // Docker attaches a macvlan container without asking overlayd.
    this.#removeDenied();
  }

  /** Never rejects. */
  async #remove({ id, link, netns, mac }: Endpoint): Promise<void> {
    try {
      if (link === 'shared' && netns !== undefined) await deleteInterface(netns, parseMac(mac));
      await this.#options.endpoints.remove(id);
      this.#failure.clear();
    } catch (error) {
      this.#failure.record(error as Error);
    }
  }
}

/** A macvlan interface belongs to Docker, so it would outlive its endpoint. */
async function deleteInterface(netns: string, mac: number): Promise<void> {
  const [netlink] = await openOnce(netns, 'routes');
  const interfaces = new RemoteInterfaces(netlink, netns);
  try {
    for (const link of interfaces.list()) if (link.mac === mac) interfaces.delete(link);
  } finally {
    interfaces.close();
  }
}
