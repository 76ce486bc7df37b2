/**
 * A small client of Docker's API over its Unix socket. It uses the newest API version that both sides
 * support. Size and duration of answers are limited. Throws OverlaydError; `OVL_DOCKER_ABSENT` means that
 * Docker is not running, which callers treat as a state, not a failure.
 *
 * Network requests are possible at any time, also while Docker waits for the driver's answer. Don't request a
 * container while answering a call from Docker: Docker locks a container while it starts, so both sides would
 * wait for each other.
 */
import { z } from 'zod';
import { OverlaydError } from '../../platform/base/errors.ts';
import { reasonOf } from '../../platform/base/reason.ts';
import { setting } from '../../platform/base/setting.ts';
import { checkSocketPath } from '../../platform/io/sockets/unix-socket.ts';
import { Requests } from './requests.ts';
import {
  containerSchema,
  existingSchema,
  imageSchema,
  infoSchema,
  labelledSchema,
  messageSchema,
  networkSchema,
  swarmNetworkSchema,
  listedImageSchema,
  listedSchema,
  versionSchema,
} from './schemas.ts';
import type {
  DockerContainer,
  DockerInfo,
  DockerNetwork,
  ExistingContainer,
  LabelledContainer,
  SwarmService,
} from './schemas.ts';

/**
 * Older versions have no network scopes. Newer ones keep the fields that are read here, or raise their
 * minimum version.
 */
const OLDEST = '1.24';
const NEWEST = '1.51';
const ANSWER_MS = 10_000;
/** Shorter than the time that "overlayd doctor --all" gives a host. */
const PROBE_MS = 5_000;
/** Enough to start a container with many mounts on a host that starts many containers. */
const CHANGE_MS = 60_000;
/** 1,000 containers on a network are 300 kB. */
const ANSWER_MAX_BYTES = 32 << 20;
const CACHED_IMAGES_MAX = 256;
const NOT_RUNNING_STATES = ['exited', 'created'];

/** A byte stream that ends when `signal` aborts or Docker stops. */
export type ByteStream = AsyncIterable<Uint8Array>;

export class DockerApi {
  readonly socket: string;
  readonly #requests: Requests;
  /** By the ID of the image, which is a hash of its content. */
  readonly #imageLabels = new Map<string, Readonly<Record<string, string>>>();
  #version: Promise<string> | undefined;

  constructor(socket: string, answerMs = ANSWER_MS) {
    checkSocketPath(socket, setting('docker-socket'));
    this.socket = socket;
    this.#requests = new Requests(socket, answerMs);
  }

  /** `1.41`. Requested again after `forget`, because dockerd may have been replaced. */
  version(): Promise<string> {
    this.#version ??= this.#negotiate().catch((error: unknown) => {
      this.#version = undefined;
      throw error;
    });
    return this.#version;
  }

  /** The engine's own version, such as `28.5.2+dfsg4`. */
  async release(signal?: AbortSignal): Promise<string> {
    return (await this.#exchange('/version', versionSchema, signal)).Version;
  }

  forget(): void {
    this.#version = undefined;
  }

  /** All networks, or those of one driver, without their containers. */
  async networks(driver?: string, signal?: AbortSignal): Promise<DockerNetwork[]> {
    const filters =
      driver === undefined ? '' : `?filters=${encodeURIComponent(JSON.stringify({ driver: [driver] }))}`;
    return this.get(`/networks${filters}`, z.array(networkSchema), signal);
  }

  /** The network with its containers; undefined if none has this ID or name. */
  async network(id: string): Promise<DockerNetwork | undefined> {
    try {
      return await this.get(`/networks/${encodeURIComponent(id)}`, networkSchema);
    } catch (error) {
      if (error instanceof OverlaydError && error.details['status'] === 404) return undefined;
      throw error;
    }
  }

  /** Services of swarm on a network, as this node knows them. */
  async swarmServices(network: string): Promise<SwarmService[]> {
    const path = `/networks/${encodeURIComponent(network)}?verbose=true`;
    return Object.values((await this.get(path, swarmNetworkSchema)).Services);
  }

  info(): Promise<DockerInfo> {
    return this.get('/info', infoSchema);
  }

  /** IDs of running containers. */
  running(): Promise<string[]> {
    return this.#containers('');
  }

  /** IDs of the containers that have exited or never run, on any of these networks, newest first. */
  notRunning(networks: readonly Pick<DockerNetwork, 'Id' | 'Name'>[]): Promise<string[]> {
    // A container that has never run knows its network only by name.
    const network = networks.flatMap(({ Id, Name }) => [Id, Name]);
    const filters = JSON.stringify({ status: NOT_RUNNING_STATES, network });
    return this.#containers(`?all=1&filters=${encodeURIComponent(filters)}`);
  }

  /** Resolves when the container runs. Docker calls the driver meanwhile. */
  start(id: string): Promise<void> {
    return this.change('POST', `/containers/${encodeURIComponent(id)}/start`);
  }

  /**
   * `spec` is the body of Docker's request. Docker calls the driver meanwhile, as in the next two methods.
   */
  createNetwork(spec: object): Promise<void> {
    return this.change('POST', '/networks/create', spec);
  }

  removeNetwork(id: string): Promise<void> {
    return this.change('DELETE', `/networks/${encodeURIComponent(id)}`);
  }

  disconnect(network: string, container: string): Promise<void> {
    const path = `/networks/${encodeURIComponent(network)}/disconnect`;
    return this.change('POST', path, { Container: container, Force: true });
  }

  /**
   * Containers on one of these networks (names or IDs), or all without any, running or not. Docker answers
   * this at any time.
   */
  existing(networks: readonly string[], signal: AbortSignal): Promise<ExistingContainer[]> {
    const filters = encodeURIComponent(JSON.stringify(networks.length === 0 ? {} : { network: networks }));
    return this.get(`/containers/json?all=1&filters=${filters}`, z.array(existingSchema), signal);
  }

  /** The labels of the containers with these IDs, or of all. Docker answers this while a container starts. */
  labelled(ids?: readonly string[], signal?: AbortSignal): Promise<LabelledContainer[]> {
    const filters = ids === undefined ? '' : `&filters=${encodeURIComponent(JSON.stringify({ id: ids }))}`;
    return this.get(`/containers/json?all=1${filters}`, z.array(labelledSchema), signal);
  }

  /** Like `labelled`, for the containers of this name. A dot in it matches any character. */
  named(name: string, signal?: AbortSignal): Promise<LabelledContainer[]> {
    const filters = encodeURIComponent(JSON.stringify({ name: [`^/?${name}$`] }));
    return this.get(`/containers/json?all=1&filters=${filters}`, z.array(labelledSchema), signal);
  }

  /** Whether a container holds the namespaces of a pod. Only Podman has this route. */
  async isInfra(id: string): Promise<boolean> {
    const path = `/v4.0.0/libpod/containers/${encodeURIComponent(id)}/json`;
    return (await this.#exchange(path, z.object({ IsInfra: z.boolean() }))).IsInfra;
  }

  container(id: string, signal?: AbortSignal): Promise<DockerContainer> {
    return this.get(`/containers/${encodeURIComponent(id)}/json`, containerSchema, signal);
  }

  async imageLabels(id: string): Promise<Readonly<Record<string, string>>> {
    const path = `/images/${encodeURIComponent(id)}/json`;
    const labels = this.#imageLabels.get(id) ?? (await this.get(path, imageSchema)).Config?.Labels ?? {};
    if (this.#imageLabels.size >= CACHED_IMAGES_MAX) this.#imageLabels.clear();
    this.#imageLabels.set(id, labels);
    return labels;
  }

  /** The ID of an image whose only platform on this host has this manifest, and so has the same labels. */
  async imageWithManifest(digest: string): Promise<string | undefined> {
    const images = await this.get('/images/json?manifests=1', z.array(listedImageSchema));
    return images.find(({ Manifests }) => {
      const platforms = Manifests?.filter(({ Kind, Available }) => Kind === 'image' && Available === true);
      return platforms?.length === 1 && platforms[0]?.ID === digest;
    })?.Id;
  }

  /** IDs of running (or of stopped) containers that share this one's network namespace. */
  async sharing(id: string, state: 'running' | 'not running' = 'running'): Promise<string[]> {
    const filters = encodeURIComponent(JSON.stringify({ status: NOT_RUNNING_STATES }));
    const query = state === 'running' ? '' : `?all=1&filters=${filters}`;
    const rows = await this.get(`/containers/json${query}`, z.array(listedSchema));
    return rows.filter(({ HostConfig }) => HostConfig.NetworkMode === `container:${id}`).map(({ Id }) => Id);
  }

  /** Container and network events from now on, as JSON lines. */
  events(signal: AbortSignal): Promise<ByteStream> {
    const filters = encodeURIComponent(JSON.stringify({ type: ['container', 'network'] }));
    return this.stream(`/events?filters=${filters}`, signal);
  }

  /** A response that may pause for ever once it has begun. `route` has no version. */
  async stream(route: string, signal: AbortSignal): Promise<ByteStream> {
    const path = `/v${await this.version()}${route}`;
    try {
      const answer = await this.#requests.send(path, { signal, isEndless: true });
      if (answer.statusCode === 200) return answer;
      throw refused(path, answer.statusCode, await readBounded(answer));
    } catch (error) {
      throw this.#asError(error);
    }
  }

  /** A tar archive of a path in a container. */
  async archive(id: string, inner: string): Promise<Buffer> {
    const path = `/v${await this.version()}/containers/${id}/archive?path=${encodeURIComponent(inner)}`;
    try {
      const answer = await this.#requests.send(path);
      if (answer.statusCode === 200) return await readBytes(answer);
      throw refused(path, answer.statusCode, await readBounded(answer));
    } catch (error) {
      throw this.#asError(error);
    }
  }

  /** `route` has no version. */
  async change(
    method: 'POST' | 'DELETE',
    route: string,
    body?: object,
    silenceMs = CHANGE_MS,
  ): Promise<void> {
    const path = `/v${await this.version()}${route}`;
    try {
      const answer = await this.#requests.send(path, { method, body, silenceMs });
      const { statusCode = 0 } = answer;
      const text = await readBounded(answer);
      // Docker answers 304 if nothing had to change.
      if (statusCode >= 300 && statusCode !== 304) throw refused(path, statusCode, text);
    } catch (error) {
      throw this.#asError(error);
    }
  }

  async get<T>(path: string, schema: z.ZodType<T>, signal?: AbortSignal): Promise<T> {
    return this.#exchange(`/v${await this.version()}${path}`, schema, signal);
  }

  close(): void {
    this.#requests.close();
  }

  async #negotiate(): Promise<string> {
    const answer = await this.#exchange('/version', versionSchema);
    const chosen = isOlder(answer.ApiVersion, NEWEST) ? answer.ApiVersion : NEWEST;
    const lowest = answer.MinAPIVersion ?? OLDEST;
    if (!isOlder(chosen, OLDEST) && !isOlder(chosen, lowest)) return chosen;
    throw new OverlaydError(
      'OVL_DOCKER_VERSION',
      `Docker ${answer.Version} supports API versions ${lowest} to ${answer.ApiVersion}, but overlayd needs ${OLDEST} to ${NEWEST}`,
      { hint: 'Update Docker or overlayd.' },
    );
  }

  async #containers(query: string): Promise<string[]> {
    const rows = await this.get(`/containers/json${query}`, z.array(listedSchema));
    return rows.map(({ Id }) => Id);
  }

  async #exchange<T>(path: string, schema: z.ZodType<T>, signal?: AbortSignal): Promise<T> {
    let text: string;
    try {
      const answer = await this.#requests.send(path, { signal });
      text = await readBounded(answer);
      if (answer.statusCode !== 200) throw refused(path, answer.statusCode, text);
    } catch (error) {
      throw this.#asError(error);
    }
    const checked = schema.safeParse(parseJson(text));
    if (checked.success) return checked.data;
    throw new OverlaydError(
      'OVL_DOCKER_ANSWER',
      `unexpected response from Docker to ${path}: ${z.prettifyError(checked.error)}`,
      {
        hint: 'Check that the socket belongs to a Docker engine.',
      },
    );
  }

  #asError(error: unknown): OverlaydError {
    if (error instanceof OverlaydError) return error;
    const { code = '' } = error as NodeJS.ErrnoException;
    const denied = code === 'EACCES' || code === 'EPERM';
    return new OverlaydError(
      'OVL_DOCKER_ABSENT',
      `Docker does not answer on ${this.socket}: ${reasonOf(error)}`,
      {
        hint: denied
          ? 'Run as root, or as a member of the group "docker".'
          : `Start Docker, or set ${setting('docker-socket')} to its socket ("none" if this host has no Docker).`,
        cause: error,
      },
    );
  }
}

/**
 * Why the engine gives no response now; undefined if it gives any. An open event stream proves nothing,
 * because a hung engine keeps its connections.
 */
export async function silenceOf(socket: string): Promise<NodeJS.ErrnoException | undefined> {
  const api = new DockerApi(socket, PROBE_MS);
  return api
    .version()
    .then(
      () => undefined,
      (error: Error) => (isAbsent(error) ? (error.cause as Error) : undefined),
    )
    .finally(() => api.close());
}

/** True if Docker is not running, or stopped while answering. */
export function isAbsent(error: unknown): boolean {
  return error instanceof OverlaydError && error.code === 'OVL_DOCKER_ABSENT';
}

/** True if a proxy in front of Docker forbids the request. */
export function isReadOnly(error: unknown): boolean {
  if (!(error instanceof OverlaydError)) return false;
  // Docker itself also answers 403, but with a JSON message that is worth showing.
  return error.details['isUnexplained'] === true && [401, 403, 405].includes(Number(error.details['status']));
}

async function readBounded(body: AsyncIterable<Uint8Array>): Promise<string> {
  return (await readBytes(body)).toString('utf8');
}

async function readBytes(body: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of body) {
    size += chunk.length;
    if (size > ANSWER_MAX_BYTES) {
      throw new OverlaydError(
        'OVL_DOCKER_ANSWER',
        `Docker's response is longer than ${ANSWER_MAX_BYTES} bytes`,
      );
    }
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

function refused(path: string, status: number | undefined, text: string): OverlaydError {
  const said = messageSchema.safeParse(parseJson(text));
  const why = said.success ? said.data.message : `HTTP ${status}`;
  return new OverlaydError('OVL_DOCKER_REFUSED', `Docker refused ${path}: ${why}`, {
    details: { status, isUnexplained: !said.success },
  });
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** `1.9` is older than `1.10`. */
export function isOlder(version: string, than: string): boolean {
  const [major = 0, minor = 0] = version.split('.').map(Number);
  const [otherMajor = 0, otherMinor = 0] = than.split('.').map(Number);
  return major === otherMajor ? minor < otherMinor : major < otherMajor;
}
