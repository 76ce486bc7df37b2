/** The real endpoint store without a data path or a cluster, for the tests of the adapters above it. */
import type { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import type { Endpoint, Workload } from '../../../../agent/overlay/endpoints/endpoint.ts';
import { Endpoints } from '../../../../agent/overlay/endpoints/endpoints.ts';
import type { EndpointsOptions } from '../../../../agent/overlay/endpoints/endpoints.ts';
import { recordingLog } from '../../recording-log.ts';

/** What other hosts learn about a MAC. */
export type Announced = Pick<Endpoint, 'ips'> & Partial<Omit<Workload, 'container'>>;

type Links = EndpointsOptions['links'];

export class FakeLinks implements Links {
  /** `info` is undefined for a withdrawal. */
  readonly announced = new Signal<{ network: string; mac: string; info: Announced | undefined }>();
  /** The endpoints whose own TAP is open, by ID. */
  readonly taps = new Map<string, Endpoint>();
  /** The next `open` fails with this error. */
  failure: OverlaydError | undefined;
  /** The endpoints that cannot be closed, by ID. */
  readonly stuck = new Map<string, OverlaydError>();
  readonly #shared = new Map<string, Endpoint>();

  /** No TAP is found after a restart, so the adapter must reopen them. */
  restore(endpoints: Iterable<Endpoint>): void {
    for (const endpoint of endpoints) if (endpoint.link === 'shared') this.open(endpoint);
  }

  isOpen(id: string): boolean {
    return this.taps.has(id);
  }

  open(endpoint: Endpoint): void {
    const { failure } = this;
    this.failure = undefined;
    if (failure !== undefined) throw failure;
    (endpoint.link === 'shared' ? this.#shared : this.taps).set(endpoint.id, endpoint);
    this.#announce(endpoint);
  }

  async discardInterface({ id }: Endpoint): Promise<void> {
    this.taps.delete(id);
  }

  update(endpoint: Endpoint): void {
    if (this.taps.has(endpoint.id)) this.taps.set(endpoint.id, endpoint);
    this.#announce(endpoint);
  }

  async close(id: string, isPresent = false): Promise<void> {
    const failure = this.stuck.get(id);
    if (failure !== undefined) throw failure;
    const endpoint = this.taps.get(id) ?? this.#shared.get(id);
    this.taps.delete(id);
    this.#shared.delete(id);
    if (endpoint === undefined) return;
    const { network, mac, ips } = endpoint;
    const hasSuccessor = [...this.#shared.values()].some((other) => other.mac === mac);
    if (!hasSuccessor) this.announced.emit({ network, mac, info: isPresent ? { ips } : undefined });
  }

  #announce({ network, mac, ips, workload }: Endpoint): void {
    const { container: _, ...announced } = workload ?? {};
    this.announced.emit({ network, mac, info: { ips, ...announced } });
  }
}

/** Without `more`, nothing is stored and no network is known. */
export function memoryStore(links: Links, more: Partial<EndpointsOptions> = {}): Endpoints {
  return new Endpoints({
    self: 'self',
    journal: { restored: [], put: () => undefined, delete: () => undefined },
    links,
    networks: { find: () => undefined },
    addresses: { release: async () => undefined },
    egress: async () => [],
    log: recordingLog().log,
    ...more,
  });
}

/** The store's part of the watcher's dependencies. Calls `listener` for each announcement and withdrawal. */
export function watchedStore(
  listener: (network: string, mac: string, info: Announced | undefined) => unknown,
  more?: Partial<EndpointsOptions>,
): { endpoints: Endpoints; networks: EndpointsOptions['networks'] } {
  const links = new FakeLinks();
  links.announced.watch(({ network, mac, info }) => void listener(network, mac, info));
  return { endpoints: memoryStore(links, more), networks: { find: () => undefined } };
}
