/** An endpoint store in memory, for the tests of features that watch it. */
import type {
  Endpoint,
  EndpointChange,
  EndpointSource,
  EndpointUpdate,
} from '../../agent/overlay/endpoints/endpoint.ts';

export class MemoryEndpoints implements EndpointSource {
  /** Changes made directly in this map are not reported. */
  readonly byId = new Map<string, Endpoint>();
  readonly #listeners = new Set<(change: EndpointChange) => void | Promise<void>>();

  get(id: string): Endpoint | undefined {
    return this.byId.get(id);
  }

  list(): Endpoint[] {
    return [...this.byId.values()];
  }

  async update(id: string, update: EndpointUpdate): Promise<void> {
    const before = this.byId.get(id);
    if (before !== undefined) await this.set(id, { ...before, ...update });
  }

  async set(id: string, after: Endpoint | undefined): Promise<void> {
    const before = this.byId.get(id);
    if (after === undefined) this.byId.delete(id);
    else this.byId.set(id, after);
    await Promise.all([...this.#listeners].map(async (listener) => listener({ before, after })));
  }

  watch(listener: (change: EndpointChange) => void | Promise<void>): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }
}

/** The endpoint of a running container whose details the runtime has reported. */
export function containerEndpoint(
  name: string,
  network: string,
  netns: string,
  hasOtherNetworks = false,
): Endpoint {
  return {
    id: name,
    runtime: 'docker',
    network,
    link: { tap: `ovl${name}` },
    mac: '02:42:0a:37:00:02',
    ips: ['10.55.0.2'],
    netns,
    workload: { name, container: { id: name, hasOtherNetworks, resolverGeneration: 1, searchOrder: [] } },
    sinceMs: 0,
  };
}
