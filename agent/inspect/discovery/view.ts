/**
 * The containers of one network as its Docker API lists them: the endpoint records, joined with the verified
 * descriptions. A view exists only while its socket has clients.
 *
 * A client deletes the routes of all containers that a list lacks. So a new view has no list until it is
 * complete, or until the rest has had its time to arrive.
 */
import { backendOf, isServing } from '../../../proto/services/backends.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { Signal, unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import { OVERSIZED } from '../../overlay/endpoints/description.ts';
import type { ContainerFacts } from '../../overlay/endpoints/description.ts';
import type { NetworkDefinition } from '../../overlay/networks/interface.ts';
import { optionOf } from '../../overlay/networks/options.ts';
import { Descriptions } from './descriptions.ts';
import type { Described, Fetch } from './descriptions.ts';
import { labelsOf, summaryOf } from './docker-json.ts';
import type { ListedContainer } from './docker-json.ts';
import { changesBetween } from './events.ts';
import type { Change } from './events.ts';

/**
 * The network's records that this host has:
 * - `partial`: those of a live host are missing.
 * - `live`: only hosts that have not been found since the start may have more.
 * - `all`: only descriptions may be missing.
 */
export type Records = 'partial' | 'live' | 'all';

/** The longest wait for the containers of a host that is down or not found yet, and of one that is up. */
const WAIT_MS = { absent: 10_000, live: 60_000 };
/** Changes are collected for this time, because a client reads all containers after each event. */
const SETTLE_MS = 25;
/** The labels in which the replicas of a Compose service differ. */
const OF_ONE_REPLICA = /^com\.docker\.compose\.(?!service$)/;

export interface ViewOptions {
  /** The current definition of the network. */
  readonly network: () => NetworkDefinition;
  readonly records: () => Records;
  /** Undefined while this host does not receive the network's records. */
  readonly endpoints: () => Iterable<Winner> | undefined;
  readonly changed: Watchable;
  readonly fetch: Fetch;
  /** False for this host, whatever its role. */
  readonly isWorker: (host: string) => boolean;
  /** Whether a host whose records are held has announced the stop of its daemon, or is back already. */
  readonly isRestarting: (host: string) => boolean;
}

export interface Entry extends ListedContainer {
  readonly endpoint: Winner;
  /** Its row in a list. All responses share the buffer, so a client that does not read holds no copy. */
  readonly summary: Buffer;
}

interface Wait {
  readonly startedMs: number;
  wasComplete?: boolean;
}

export class NetworkView {
  /** Signals one or more changes. The very first list has none. */
  readonly changed = new Signal<readonly Change[]>();
  readonly descriptions: Descriptions;
  /** The endpoints that are omitted because their description has not arrived. */
  missing: readonly Described[] = [];
  readonly #options: ViewOptions;
  readonly #update = new CoalescedTask(() => this.update(), { delayMs: SETTLE_MS });
  readonly #unwatch: Unwatch;
  #listed: ReadonlyMap<string, Entry> | undefined;
  #wait: Wait | undefined = { startedMs: monotonicMs() };

  constructor(options: ViewOptions) {
    const schedule = (): void => this.#update.schedule();
    this.#options = options;
    this.descriptions = new Descriptions(options.fetch, schedule);
    // The beat repeats failed requests, and notices what has no signal here: roles, membership and time.
    this.#unwatch = unwatchAll(options.changed.watch(schedule), everySeconds(1, schedule));
    schedule();
  }

  /** By ID. Undefined while the view waits for a complete list. */
  get containers(): ReadonlyMap<string, Entry> | undefined {
    return this.#wait === undefined ? this.#listed : undefined;
  }

  close(): void {
    this.#unwatch();
    void this.#update.close();
  }

  update(): void {
    const network = this.#options.network();
    const all = this.#options.endpoints();
    const isOmitted = omitsHost(network, this.#options.isWorker);
    const endpoints = [...(all ?? [])].filter(
      (endpoint): endpoint is Described =>
        ![undefined, OVERSIZED].includes(endpoint.digest) && !isOmitted(endpoint.owner),
    );
    this.descriptions.follow(endpoints);
    this.missing = endpoints.filter((endpoint) => this.descriptions.of(endpoint) === undefined);
    if (all === undefined) {
      this.#wait = { startedMs: monotonicMs() };
      return;
    }
    const wait = this.#wait;
    if (wait !== undefined && !this.#isOver(wait)) return this.#update.schedule(4 * SETTLE_MS);
    const before = this.#listed;
    this.#listed = this.#entriesOf(endpoints, network);
    this.#wait = undefined;
    const changes = before === undefined ? [] : changesBetween(before, this.#listed, wallMs());
    if (changes.length > 0) this.changed.emit(changes);
  }

  /** The forwarding view handles records a moment after they arrive, so two updates must find all there. */
  #isOver(wait: Wait): boolean {
    const records = this.#options.records();
    const awaited = this.missing.filter(({ owner }) => this.descriptions.obstacle(owner) !== 'full');
    const waitedMs = monotonicMs() - wait.startedMs;
    const mayLackAbsent = waitedMs >= WAIT_MS.absent;
    const { wasComplete } = wait;
    wait.wasComplete =
      (records === 'all' || (records === 'live' && mayLackAbsent)) &&
      awaited.every(({ held }) => held && mayLackAbsent);
    return (wasComplete && wait.wasComplete) || waitedMs >= WAIT_MS.live;
  }

  #entriesOf(endpoints: readonly Described[], network: NetworkDefinition): Map<string, Entry> {
    const described = endpoints.flatMap((endpoint) => {
      const [facts, backend] = [this.descriptions.of(endpoint), backendOf(endpoint)];
      return facts === undefined || backend.addresses.length === 0 ? [] : { endpoint, facts, backend };
    });
    let serving: ReadonlySet<string> | undefined;
    const hasReplica = (facts: ContainerFacts): boolean => {
      serving ??= new Set(
        described.flatMap((each) => (isServing(each.backend) ? replicaKey(each.facts) : [])),
      );
      return serving.has(replicaKey(facts));
    };
    const entries = new Map<string, Entry>();
    for (const { endpoint, facts, backend } of described) {
      // Like a virtual IP, a proxy should wait for the last replica while its host restarts the daemon.
      const isAwaited = backend.wasServing === true && this.#options.isRestarting(backend.host);
      const isHealthy = isServing(backend) || (isAwaited && !hasReplica(facts));
      // A worker can announce any ID, and must not hide the container that has it.
      if (entries.has(facts.id) && this.#options.isWorker(backend.host)) continue;
      const known = this.#listed?.get(facts.id);
      if (known?.endpoint === endpoint && known.isHealthy === isHealthy) entries.set(facts.id, known);
      else {
        const sinceMs = endpoint.ips[0]!.sinceMs;
        const listed = { endpoint, facts, backend, labels: labelsOf(facts, backend), isHealthy, sinceMs };
        const summary = Buffer.from(JSON.stringify(summaryOf(listed, network)));
        entries.set(facts.id, { ...listed, summary });
      }
    }
    return entries;
  }
}

/** Tells whose containers the network's API omits because of their role: a worker's, except with `all`. */
export function omitsHost(
  network: NetworkDefinition,
  isWorker: (host: string) => boolean,
): (host: string) => boolean {
  return optionOf(network, 'discovery') === 'all' ? (): boolean => false : isWorker;
}

/** Containers with the same image and labels get the same routes from any proxy. */
function replicaKey({ image, labels }: ContainerFacts): string {
  return JSON.stringify([image, Object.entries(labels).filter(([key]) => !OF_ONE_REPLICA.test(key))]);
}
