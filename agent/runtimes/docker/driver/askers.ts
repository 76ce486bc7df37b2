/**
 * Finds out which container is starting, because Docker's calls do not tell. The container can then get its
 * former address, and its ports can wait for its other networks.
 *
 * Docker's API shows the containers on a network, which of them are stopped, and which request a fixed
 * address (--ip). While a container starts, Docker does not answer questions about it until it has an
 * address. So among the stopped containers it is the one without an answer. If several start at once, they
 * can't be told apart, and looking for more than two would only delay them. While dockerd itself starts, its
 * API does not answer, so every container is a candidate.
 */
import type { Askers } from '../../../../proto/ipam/holders.ts';
import type { DockerNetwork, ExistingContainer } from '../../engine-api/schemas.ts';
import type { DriverDeps } from './deps.ts';
import { candidates, foreignUsers } from './pool-users.ts';

/** Timeout while Docker sends events: it will answer, however busy the host is. */
const BUSY_LIST_MS = 5_000;
/** Timeout without events, if Docker answered last time. It may have been restarted since. */
const LIST_MS = 1_000;
/** Timeout before the first answer. Docker is probably starting then, and its containers wait. */
const FIRST_LIST_MS = 200;
/** Pause after a timeout, because every container start would wait for it. */
const SILENT_MS = 5_000;
/** Timeout for one container: a multiple of the time that the list took, within limits. */
const PATIENCE = 5;
const PATIENCE_MIN_MS = 50;
const PATIENCE_MAX_MS = 1_000;
/** Concurrent requests; the client has eight connections. */
const BATCH = 4;
const ASKED_MAX = 64;

type Docker = NonNullable<DriverDeps['docker']>;

export class AskingContainers {
  readonly #deps: DriverDeps;
  #silentAtMs = -Infinity;
  #isReceived = false;

  constructor(deps: DriverDeps) {
    this.#deps = deps;
  }

  /** Containers that may be requesting an address of that network. */
  async find(overlay: string, family: 4 | 6): Promise<Askers> {
    const { docker, addresses, now } = this.#deps;
    const startMs = now();
    if (docker === undefined || this.#isSilent()) return 'any';
    let found: readonly Existing[];
    try {
      found = await this.keepFixed(overlay, family, this.#listMs());
    } catch {
      this.#isReceived = false;
      this.#silentAtMs = now();
      return 'any';
    }
    const isStopped = new Set(found.flatMap(({ name, isRunning }) => (isRunning ? [] : [name])));
    const former = addresses.formerHolders?.(overlay, family) ?? new Set();
    const stopped = [...former].filter((name) => isStopped.has(name));
    return starting(docker, stopped, patienceAfter(now() - startMs));
  }

  /**
   * Whether a container may be starting that has all the `joined` networks, and one of the `others`. Both are
   * IDs of Docker networks. True if Docker does not tell.
   */
  async mayBeStarting(joined: readonly string[], others: readonly string[]): Promise<boolean> {
    const { docker, now } = this.#deps;
    if (docker === undefined) return true;

    const startMs = now();
    const found = await within(this.#listMs(), (signal) => stoppedOn(docker, joined, others, signal)).catch(
      () => undefined,
    );
    this.#isReceived = found !== undefined;
    if (found === undefined || found.length > ASKED_MAX) return true;
    return (await starting(docker, found, patienceAfter(now() - startMs))).length > 0;
  }

  /** The result of requests that Docker answers during a start, or undefined if they fail or are slow. */
  async unlessSilent<T>(requests: (signal: AbortSignal) => Promise<T>): Promise<T | undefined> {
    const { isDockerUp, now, log } = this.#deps;
    if (this.#isSilent() && !isDockerUp()) return undefined;
    try {
      const result = await within(this.#listMs(), requests);
      this.#isReceived = true;
      return result;
    } catch (err) {
      log.debug({ err }, 'Docker has not described a starting container');
      this.#isReceived = false;
      this.#silentAtMs = now();
      return undefined;
    }
  }

  /** In both directions, because a clock may be set back. */
  #isSilent(): boolean {
    return Math.abs(this.#deps.now() - this.#silentAtMs) < SILENT_MS;
  }

  #listMs(): number {
    if (this.#deps.isDockerUp()) return BUSY_LIST_MS;
    return this.#isReceived ? LIST_MS : FIRST_LIST_MS;
  }

  /** Reserves the fixed addresses of containers on that network, and returns all of them. Throws. */
  async keepFixed(overlay: string, family: 4 | 6, ms = LIST_MS): Promise<readonly Existing[]> {
    const { docker, addresses } = this.#deps;
    if (docker === undefined) return [];
    const found = await within(ms, (signal) => this.#existing(docker, overlay, signal));
    this.#isReceived = true;
    const isOfFamily = (ip: string): boolean => ip.includes(':') === (family === 6);
    const fixed = found.flatMap(({ name, fixed: ips }) => ips.filter(isOfFamily).map((ip) => ({ name, ip })));
    addresses.keep?.(overlay, family, fixed);
    return found;
  }

  async #existing(docker: Docker, overlay: string, signal: AbortSignal): Promise<Existing[]> {
    const on = this.#on(overlay, await docker.networks());
    // A container that never ran has its network by name only.
    const keys = new Set(on.flatMap(({ Id, Name }) => [Id, Name]));
    if (keys.size === 0) return [];
    return (await docker.existing([...keys], signal)).map((container) => readExisting(container, keys));
  }

  /** Docker networks for this overlayd network: of our driver, or macvlan with our addresses. */
  #on(overlay: string, found: readonly DockerNetwork[]): DockerNetwork[] {
    const { store, networks, driverName } = this.#deps;
    const foreign = [...store.pools.values()].filter(
      (pool) => pool.network === undefined && candidates(pool, networks).some(({ id }) => id === overlay),
    );
    const users = new Set(foreign.flatMap((pool) => foreignUsers(pool, found, driverName)));
    return found.filter(
      (network) => store.networks.get(network.Id)?.overlay?.id === overlay || users.has(network),
    );
  }
}

function patienceAfter(listMs: number): number {
  return Math.min(Math.max(PATIENCE_MIN_MS, PATIENCE * listMs), PATIENCE_MAX_MS);
}

/** The names of the containers that do not run, and have all of some networks and one of the others. */
async function stoppedOn(
  docker: Docker,
  all: readonly string[],
  others: readonly string[],
  signal: AbortSignal,
): Promise<string[]> {
  const names = new Map((await docker.networks()).map(({ Id, Name }) => [Id, Name]));
  // A container that never ran has each network as the user has named it, which may be a short ID.
  const isOn = ({ NetworkSettings }: ExistingContainer, id: string): boolean =>
    Object.entries(NetworkSettings?.Networks ?? {}).some(
      ([key, { NetworkID }]) => NetworkID === id || key === names.get(id) || id.startsWith(key),
    );

  return (await docker.existing([], signal))
    .filter((each) => all.every((id) => isOn(each, id)) && others.some((id) => isOn(each, id)))
    .map((each) => readExisting(each, new Set()))
    .flatMap(({ name, isRunning }) => (isRunning ? [] : name));
}

interface Existing {
  readonly name: string;
  readonly isRunning: boolean;
  /** Fixed addresses of the container. */
  readonly fixed: readonly string[];
}

function readExisting(
  { Id, Names, State, NetworkSettings }: ExistingContainer,
  keys: ReadonlySet<string>,
): Existing {
  const own = Names.find((name) => name.lastIndexOf('/') === 0)?.slice(1);
  const places = Object.entries(NetworkSettings?.Networks ?? {}).filter(
    ([key, { NetworkID }]) => keys.has(key) || keys.has(NetworkID),
  );
  return {
    name: own ?? Id,
    isRunning: State === 'running' || State === 'paused',
    fixed: places
      .flatMap(([, { IPAMConfig }]) => [IPAMConfig?.IPv4Address, IPAMConfig?.IPv6Address])
      .flatMap((ip) => ip || []),
  };
}

/** Of these containers none, one, or some of those that start at once. */
async function starting(
  docker: Docker,
  containers: readonly string[],
  patienceMs: number,
): Promise<string[]> {
  const found: string[] = [];
  for (let i = 0; i < Math.min(containers.length, ASKED_MAX) && found.length < 2; i += BATCH) {
    const silent = await unanswered(docker, containers.slice(i, i + BATCH), patienceMs);
    // One late answer must not give a stopped container's address to another.
    found.push(...(await unanswered(docker, silent, patienceMs)));
  }
  return found;
}

/** Containers about which Docker says nothing in time, although it answers a later question. */
async function unanswered(
  docker: Docker,
  containers: readonly string[],
  patienceMs: number,
): Promise<string[]> {
  const silent = new Set(containers);
  const abort = new AbortController();
  const answers = containers.map(async (name) => {
    await docker.container(name, abort.signal).catch(() => undefined);
    silent.delete(name);
  });
  await within(patienceMs, () => Promise.all(answers)).catch(() => undefined);
  // On a busy host the time may have passed while neither Docker nor this process ran.
  if (silent.size > 0) await within(LIST_MS, () => docker.networks()).catch(() => undefined);
  const found = [...silent];
  abort.abort();
  return found;
}

/** Rejects after the timeout, even if the work ignores the signal. */
async function within<T>(ms: number, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const abort = new AbortController();
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => {
      abort.abort();
      reject(new Error('no answer in time'));
    }, ms);
  });
  try {
    return await Promise.race([work(abort.signal), late]);
  } finally {
    clearTimeout(timer);
  }
}
