/**
 * Raises the number of ARP requests and neighbour solicitations in Docker's containers
 * (io/netlink/neighbour-probes.ts). Docker moves an interface into its container itself, so this is possible
 * only after the container has started. Attachments get the setting together with their addresses. The same
 * visit records the name that Docker has given the interface.
 */
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { SocketSource } from '../../platform/io/sockets/socket-source.ts';
import { findInterface } from './container-end.ts';
import { tapOf } from './endpoint.ts';
import type { Endpoint } from './endpoint.ts';
import type { Endpoints } from './endpoints.ts';

/**
 * The privileged helper may have to start for this work, so it is batched and stays out of the way of
 * starting containers.
 */
const BATCH_SECONDS = 2;

export class ProbeTuning implements Feature {
  readonly #endpoints: Pick<Endpoints, 'get' | 'list' | 'setInterfaceName'>;
  readonly #log: Log;
  readonly #sockets = new SocketSource();
  /** The IDs of the endpoints for which an attempt was made. */
  readonly #attempted = new Set<string>();
  readonly #task = new CoalescedTask(() => this.#sync());
  readonly #unwatch: Unwatch;
  #isClosed = false;

  constructor(endpoints: Pick<Endpoints, 'get' | 'list' | 'watch' | 'setInterfaceName'>, log: Log) {
    this.#endpoints = endpoints;
    this.#log = log;
    this.#unwatch = watchBatched([endpoints], () => this.#task.schedule(), { seconds: BATCH_SECONDS });
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#unwatch();
    await this.#task.close();
    this.#sockets.close();
  }

  async #sync(): Promise<void> {
    for (const id of this.#attempted) if (!isStarted(this.#endpoints.get(id))) this.#attempted.delete(id);
    for (const endpoint of this.#endpoints.list()) {
      const { id, netns } = endpoint;
      const tap = tapOf(endpoint);
      if (this.#isClosed) return;
      if (tap === undefined || netns === undefined || !isStarted(endpoint) || this.#attempted.has(id))
        continue;
      this.#attempted.add(id);
      // The usual cause of a failure is that the container has just ended.
      await this.#tune(netns, endpoint).catch((err: unknown) =>
        this.#log.debug({ err, tap }, 'cannot set mcast_solicit in a container'),
      );
    }
  }

  async #tune(netns: string, endpoint: Endpoint): Promise<void> {
    const [netlink] = await this.#sockets.open(netns, 'routes');
    const interfaces = new RemoteInterfaces(netlink, netns);
    try {
      const link = findInterface(interfaces, endpoint);
      if (link === undefined) return;
      interfaces.raiseNeighbourProbes(link);
      this.#endpoints.setInterfaceName(endpoint.id, link.name);
      // A start is not refused for that if the container is an older one, or Docker's version is unknown.
      const { wantedName = link.name } = endpoint;
      if (wantedName !== link.name) {
        const message = `Docker has named a container's interface ${link.name} instead of ${wantedName}. Use a free name that ends in 0, or upgrade Docker.`;
        this.#log.warn({ container: endpoint.workload?.name ?? endpoint.id }, message);
      }
    } finally {
      interfaces.close();
    }
  }
}

function isStarted(endpoint: Endpoint | undefined): boolean {
  return endpoint?.runtime === 'docker' && endpoint.workload?.container !== undefined;
}
