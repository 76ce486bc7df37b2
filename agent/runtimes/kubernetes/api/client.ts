/** The client of the Kubernetes API. The official library is not used, because it needs 80 MB of memory. */
import { setMaxListeners } from 'node:events';
import type { Rng } from '../../../../proto/env.ts';
import type { Log } from '../../../platform/base/log.ts';
import { WatchedCollection } from './collection.ts';
import { firstIssue, invalidResponse, statusSchema } from './errors.ts';
import type { KubernetesError } from './errors.ts';
import type { Collection, KubernetesApi, Resource } from './interface.ts';
import { LIMITS, Transport, pathOf } from './transport.ts';
import type { ApiRequest, ApiServer, Limits } from './transport.ts';

export class KubernetesClient implements KubernetesApi {
  readonly #transport: Transport;
  readonly #rng: Rng;
  readonly #log: Log;
  readonly #abort = new AbortController();
  #collections: Pick<WatchedCollection<unknown>, 'isClosed' | 'isSynced' | 'problem' | 'close'>[] = [];

  constructor(server: ApiServer, rng: Rng, log: Log, limits: Partial<Limits> = {}) {
    this.#transport = new Transport(server, { ...LIMITS, ...limits });
    this.#rng = rng;
    this.#log = log;
    setMaxListeners(0, this.#abort.signal);
  }

  async get<T>(resource: Resource<T>, name: string): Promise<T | undefined> {
    const call = this.#request('get', resource, name);
    const { body, error } = await this.#transport.exchange(call);
    if (error === undefined) return validated(call, resource, body);
    // A proxy or a starting API server also responds with 404, but does not name the object.
    if (error.status === 404 && statusSchema.safeParse(body).data?.details?.name === name) return undefined;
    throw error;
  }

  async patch<T>(resource: Resource<T>, name: string, patch: object): Promise<T> {
    const call = { ...this.#request('patch', resource, name), body: patch };
    return validated(call, resource, await this.#transport.json(call));
  }

  async patchStatus(resource: Resource<unknown>, name: string, status: object): Promise<void> {
    const { plural, path, ...call } = this.#request('patch', resource, name);
    const subresource = { plural: `${plural}/status`, path: `${path}/status` };
    await this.#transport.json({ ...call, ...subresource, body: { status }, isStrategic: true });
  }

  watch<T>(resource: Resource<T>): Collection<T> {
    const collection = new WatchedCollection(resource, this.#transport, this.#rng, this.#log);
    this.#collections = [...this.#collections.filter(({ isClosed }) => !isClosed), collection];
    return collection;
  }

  /** Whether all collections have been listed. */
  get isSynced(): boolean {
    return this.#collections.every(({ isSynced }) => isSynced);
  }

  /** The problems of all open collections. */
  problems(): KubernetesError[] {
    return this.#collections.flatMap(({ isClosed, problem }) => (isClosed ? [] : (problem ?? [])));
  }

  /** Ends all requests and closes all collections. */
  async close(): Promise<void> {
    this.#abort.abort();
    await Promise.all(this.#collections.map((collection) => collection.close()));
  }

  #request(verb: 'get' | 'patch', resource: Resource<unknown>, name: string): ApiRequest {
    return { verb, plural: resource.plural, path: pathOf(resource, name), signal: this.#abort.signal };
  }
}

function validated<T>(call: ApiRequest, { schema }: Resource<T>, body: unknown): T {
  const result = schema.safeParse(body);
  if (!result.success) throw invalidResponse(call, firstIssue(result.error));
  return result.data;
}
