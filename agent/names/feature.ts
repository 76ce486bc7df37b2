/**
 * Names on all hosts: answers the DNS questions of containers on our networks, in their own network namespaces.
 *
 * Whatever ends this process takes the rules along (redirection.ts), so Docker's resolver answers while overlayd is down.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Verdict } from '../../proto/names/answer.ts';
import { answerQuery } from '../../proto/names/answer.ts';
import type { NamedNetwork } from '../../proto/names/lookup.ts';
import type { Transport } from '../../proto/names/message.ts';
import { getOrInsert } from '../../proto/maps.ts';
import { monotonicMs } from '../base/clock.ts';
import { findingOf, limited } from '../base/finding.ts';
import type { Finding } from '../base/finding.ts';
import { limitFinding } from '../base/limits.ts';
import type { LimitCounter } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import type { Feature } from '../feature/feature.ts';
import type { Metric } from '../metrics/metric.ts';
import { ContainerResolver } from './container-resolver.ts';
import type { Outcome } from './container-resolver.ts';
import { namesMetrics } from './metrics.ts';
import { SocketSource } from '../io/socket-source.ts';

/** A network of ours that a container is on. */
export interface NamingNetwork {
  readonly overlay: string;
  /** Docker's name for it here. */
  readonly name: string;
  /** Docker's ID of the container's endpoint on it. */
  readonly endpoint: string;
}

/** A network on which the names in a container's queries are looked up. */
export type SearchedNetwork = Pick<NamedNetwork, 'name' | 'links'> & (NamingNetwork | OtherNetwork);

/** A network of another driver. Docker's resolver answers for its names. */
interface OtherNetwork {
  /** In lower case. */
  readonly names: ReadonlySet<string>;
}

/** A container that runs, with Docker's resolver in its network namespace. */
export interface NamedContainer {
  readonly id: string;
  readonly name: string;
  /** Its main process, in Docker's PID namespace. */
  readonly pid?: number;
  /** Path of its network namespace. */
  readonly namespace: string;
  /** Another one after each start of Docker: its resolver has another port then. */
  readonly run: number;
  readonly networks: readonly NamingNetwork[];
  /** Its networks of all drivers, in the order in which Docker's resolver searches them. */
  readonly searchOrder: readonly SearchedNetwork[];
  /** True while some of its networks, or the names on them, are still being read from Docker. */
  readonly isIncomplete?: boolean;
  /** It is on networks of other drivers too. */
  readonly isElsewhere: boolean;
}

export interface NamesOptions {
  /** What a name, in lower case, stands for to a container on this network; undefined: nobody has it. */
  readonly resolve: (network: NamingNetwork, name: string) => readonly string[] | undefined;
  /** The name of the container or service that has an address on this network. */
  readonly reverse: (network: NamingNetwork, ip: string) => string | undefined;
  readonly log: Log;
}

const FLOOD = limitFinding(
  'DNS queries are dropped because a container sends too many, or opens too many TCP connections for them',
  'Let the application reuse connections or cache DNS responses.',
);
const RETRY_TICKS = 5;
/** A container that Docker starts is listed by then. */
const EXPECTED_MS = 60_000;
/** Docker waits for it; the helper takes a moment to start. */
const EXPECTING_MS = 2_000;
/** The first queries of a container wait at most this long for its search order. Most resolvers give up after 5 s. */
const SEARCH_ORDER_MS = 4_000;
const INSIST_MS = 10_000;
const INSIST_PAUSE_MS = 5;

interface Served {
  container: NamedContainer;
  /** Undefined while it is opened, or when it cannot be. */
  resolver?: ContainerResolver;
  failure?: Error;
  /** Docker has not listed it yet. */
  expectedMs?: number;
  /** Its queries wait until this time while its search order is incomplete. The first query sets it. */
  waitUntilMs?: number;
}

export class NamesFeature implements Feature {
  readonly metrics: readonly Metric[];
  readonly #options: NamesOptions;
  readonly #sockets = new SocketSource();
  readonly #served = new Map<string, Served>();
  readonly #counts = new Map<Outcome, number>([
    ['answered', 0],
    ['forwarded', 0],
    ['malformed', 0],
    ['flood', 0],
  ]);
  readonly limitCounters: readonly LimitCounter[] = [
    { count: () => this.#counts.get('flood') ?? 0, finding: () => FLOOD },
  ];
  #ticks = 0;
  #isClosed = false;

  constructor(options: NamesOptions) {
    this.#options = options;
    this.metrics = namesMetrics({ counts: this.#counts, containers: () => this.#open });
  }

  /**
   * A container joins a network, and may be about to start: its first process may send a query at once. Docker reports
   * the container's other networks only after the start.
   */
  async expect(namespace: string, network: NamingNetwork): Promise<void> {
    if (this.#isClosed) return;
    const known = [...this.#served.values()].find(({ container }) => container.namespace === namespace);
    if (known !== undefined) {
      const { container, expectedMs } = known;
      // Docker tells of a container that runs.
      if (expectedMs === undefined) return;
      const networks = [...container.networks, network].sort((a, b) => (a.name < b.name ? -1 : 1));
      known.container = { ...container, networks, searchOrder: networks };
      return;
    }
    const container = { id: namespace, name: '', namespace, run: 0, networks: [network] };
    const served = {
      container: { ...container, searchOrder: [network], isIncomplete: true, isElsewhere: false },
      expectedMs: monotonicMs(),
    };
    const limit = sleep(EXPECTING_MS, undefined, { ref: false });
    await Promise.race([this.#serve(namespace, served), limit]);
    void this.#insist(served);
  }

  /** Before Docker 28 the namespace is made after this call, and some 50 ms before the process. */
  async #insist(served: Served): Promise<void> {
    const { id, namespace } = served.container;
    const until = monotonicMs() + INSIST_MS;
    while (served.failure !== undefined && monotonicMs() < until) {
      await sleep(INSIST_PAUSE_MS, undefined, { ref: false });
      if (this.#served.get(namespace) !== served) return;
      delete served.failure;
      await this.#serve(id, served);
    }
  }

  /** All containers of this host that are on networks of ours. */
  setContainers(containers: readonly NamedContainer[]): void {
    if (this.#isClosed) return;
    const wanted = new Map(containers.map((container) => [container.id, container]));
    for (const [id, container] of wanted) {
      const expected = this.#served.get(container.namespace);
      if (expected === undefined || this.#served.has(id)) continue;
      this.#served.delete(container.namespace);
      if (expected.failure !== undefined) continue;
      delete expected.expectedMs;
      expected.container = container;
      this.#served.set(id, expected);
    }
    for (const [id, served] of this.#served) {
      if (served.expectedMs !== undefined) continue;
      const next = wanted.get(id);
      const { namespace, run } = served.container;
      if (next?.namespace === namespace && next.run === run) served.container = next;
      else this.#end(id, served);
    }
    for (const [id, container] of wanted) if (!this.#served.has(id)) void this.#serve(id, { container });
  }

  /** Whether the DNS socket of a container is still being opened. */
  get isOpening(): boolean {
    return [...this.#served.values()].some(({ resolver, failure }) => (resolver ?? failure) === undefined);
  }

  /** What failed may have been a matter of the moment. */
  tick(): void {
    for (const [id, served] of this.#served)
      if (monotonicMs() - (served.expectedMs ?? Infinity) > EXPECTED_MS) this.#end(id, served);
    if (++this.#ticks % RETRY_TICKS !== 0) return;
    for (const [id, { container, failure }] of this.#served)
      if (failure !== undefined) void this.#serve(id, { container });
  }

  findings(): Finding[] {
    const failed = [...this.#served.values()].flatMap(({ failure, expectedMs }) =>
      expectedMs === undefined ? (failure ?? []) : [],
    );
    const byCause = new Map<string, Error[]>();
    for (const failure of failed) getOrInsert(byCause, failure.message, () => []).push(failure);
    const findings = Array.from(byCause, ([message, failures]): Finding => ({
      ...findingOf('names', failures[0]),
      severity: 'warn',
      what: `containers do not find those of other hosts by name (${failures.length} here): ${message}`,
    }));
    return limited(findings);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    const closing = [...this.#served.values()].flatMap(({ resolver }) => resolver?.close() ?? []);
    this.#served.clear();
    this.#sockets.close();
    await Promise.all(closing);
  }

  get #open(): number {
    return [...this.#served.values()].filter(({ resolver }) => resolver !== undefined).length;
  }

  #end(id: string, served: Served): void {
    this.#served.delete(id);
    void served.resolver?.close();
  }

  async #serve(id: string, served: Served): Promise<void> {
    this.#served.set(id, served);
    const { log } = this.#options;
    const { name, namespace } = served.container;
    try {
      const resolver = await ContainerResolver.open(await this.#sockets.open(namespace, 'names'), {
        intercept: '127.0.0.11',
        upstream: '127.0.0.11',
        answer: (query, transport) => this.#answer(served.container, query, transport),
        openTcpSocket: async () => (await this.#sockets.open(namespace, 'tcp'))[0],
        isReady: () => isReady(served),
        count: (outcome) => this.#counts.set(outcome, this.#counts.get(outcome)! + 1),
        onFailure: (err) => {
          log.warn({ err, container: name }, 'a DNS socket in a container failed; it is opened anew');
          void served.resolver?.close();
          delete served.resolver;
          served.failure = err;
        },
        onConntrackFailure: (err) =>
          log.warn(
            { err, container: name },
            'cannot delete the stale conntrack entries of DNS queries in a container',
          ),
      });
      // It may have ended meanwhile, or been listed.
      if ([...this.#served.values()].includes(served) && served.failure === undefined)
        served.resolver = resolver;
      else await resolver.close();
    } catch (error) {
      served.failure = error as Error;
      if (served.expectedMs !== undefined) return;
      log.debug({ err: error, container: name }, 'names of other hosts cannot be answered in a container');
    }
  }

  #answer({ searchOrder }: NamedContainer, query: Uint8Array, transport: Transport): Verdict {
    const { resolve, reverse } = this.#options;
    const networks = searchOrder.map((network): NamedNetwork =>
      'names' in network
        ? { ...network, addresses: (name) => (network.names.has(name) ? 'upstream' : undefined) }
        : { ...network, addresses: (name) => resolve(network, name), nameOf: (ip) => reverse(network, ip) },
    );
    return answerQuery(query, networks, Math.random(), transport);
  }
}

/** A response from some of a container's networks could name the wrong container, so its first queries wait for all. */
function isReady(served: Served): boolean {
  if (served.container.isIncomplete !== true) served.waitUntilMs = 0;
  served.waitUntilMs ??= monotonicMs() + SEARCH_ORDER_MS;
  return monotonicMs() >= served.waitUntilMs;
}
