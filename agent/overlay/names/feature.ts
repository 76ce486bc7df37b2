/**
 * Name resolution across hosts. Watches the endpoints, and runs one DNS resolver in each network namespace
 * whose endpoints ask for one. Endpoints can ask for DNS at their gateway address instead
 * (gateway-resolver.ts).
 *
 * Under systemd and in a handover, the sockets and the redirect outlive a restart (kept-sockets.ts).
 * Otherwise the kernel removes the redirect when this process ends, and the runtime's own resolver answers
 * NXDOMAIN for the containers of other hosts. The redirect is therefore removed last, and installed again
 * before containers have outbound access.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { answerQuery } from '../../../proto/names/answer.ts';
import type { Verdict } from '../../../proto/names/answer.ts';
import { lookUpName } from '../../../proto/names/lookup.ts';
import type { NamedNetwork } from '../../../proto/names/lookup.ts';
import type { Transport } from '../../../proto/names/message.ts';
import { judgeName } from '../../../proto/policy/dns-rules.ts';
import { identify } from '../../../proto/services/containers.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { findingOf, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { limitFinding } from '../../platform/base/findings/limits.ts';
import type { LimitCounter } from '../../platform/base/findings/limits.ts';
import { Hook } from '../../platform/base/hook.ts';
import type { Log } from '../../platform/base/log.ts';
import { Signal, unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Container, Endpoint, EndpointChange, EndpointSource } from '../endpoints/endpoint.ts';
import type { CloseOptions, Feature } from '../../platform/feature/feature.ts';
import type { DescriptorStore } from '../../platform/io/tap/descriptor-store.ts';
import { SocketSource } from '../../platform/io/sockets/socket-source.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import type { PolicedEndpoint, PolicyEnforcer } from '../policy/interface.ts';
import { ambiguousNames } from './ambiguous-names.ts';
import type { Outcome, Upstream } from './container-queries.ts';
import { ContainerResolver } from './container-resolver.ts';
import { DockerPaths } from './docker-paths.ts';
import { DockerServers } from './docker-servers.ts';
import { GatewayResolver } from './gateway-resolver.ts';
import { HostForwarder } from './host-forwarder.ts';
import { HostServers } from '../../platform/io/host-servers.ts';
import { hasRuntimeRestarted, isProvisional, isReady, isReusable } from './interception.ts';
import type { Interception } from './interception.ts';
import { KeptSockets } from './kept-sockets.ts';
import { namesMetrics } from './metrics.ts';
import { PolicedUpstream } from './policed-upstream.ts';
import type { ResolverAccess } from './redirection.ts';
import { byName, searchedNetworks } from './search-order.ts';
import type { NameSources } from './search-order.ts';

export interface NamesOptions extends NameSources {
  readonly endpoints: Pick<EndpointSource, 'get' | 'list' | 'watch'>;
  /**
   * Returns a promise, which never rejects, while other hosts' records of the network with this ID are still
   * arriving.
   */
  readonly arrivalOf?: (network: string) => Promise<void> | undefined;
  readonly policy: Pick<
    PolicyEnforcer,
    'get' | 'changed' | 'lookups' | 'lookupsApplied' | 'members' | 'allowDnsServers'
  >;
  /** Whether this host gives the network with this ID outbound access. */
  readonly hasOutboundAccess: (network: string) => boolean;
  readonly descriptors: DescriptorStore;
  readonly log: Log;
}

/** The names that a runtime adds for a container whose queries arrive at the gateway address. */
export interface RuntimeNames {
  /** The container's networks of other drivers. */
  readonly networks: readonly NamedNetwork[];
  /** The runtime's search domain, under which all names resolve too. */
  readonly domain: string;
  /** The DNS servers that replace the host's, unless the list is empty. */
  readonly upstream: readonly string[];
}

/** A query for a name that the egress rules of a container do not allow. */
export interface DeniedQuery {
  readonly endpoint: PolicedEndpoint;
  readonly name: string;
}

const FLOOD = limitFinding(
  'DNS queries are dropped because a container sends too many, or opens too many TCP connections for them',
  'Let the application reuse connections or cache DNS responses.',
);
/** The interval at which a resolver that failed is opened again. */
const RETRY_SECONDS = 10;
/** A provisional resolver is closed if the runtime has not described the container within this time. */
const PROVISIONAL_MS = 60_000;
/**
 * An attach, or the start of the daemon, waits at most this long for the resolver. The privileged helper
 * takes a moment to start.
 */
const ATTACH_WAIT_MS = 2_000;
/**
 * After an attach, a namespace that cannot be opened is tried again for this long, at very short intervals.
 */
const FAST_RETRY_MS = 10_000;
const FAST_RETRY_PAUSE_MS = 5;

/** Why the endpoints of a namespace are examined. */
type Occasion = 'restart' | 'attach' | 'change';

export class NamesFeature implements Feature {
  /** Finds the names and DNS servers that an endpoint's container has from its runtime. */
  readonly runtimeNames = new Hook<(endpoint: string) => RuntimeNames | undefined>();
  readonly metrics: readonly Metric[];
  readonly denied = new Signal<DeniedQuery>();
  /** The gateway tells this resolver where to listen, and which endpoints can reach it. */
  readonly gatewayResolver: GatewayResolver;
  /** Resolves when the containers of the earlier run have their resolvers, or after a short time. */
  readonly restored: Promise<unknown>;
  readonly #options: NamesOptions;
  readonly #kept: KeptSockets;
  readonly #sockets = new SocketSource();
  readonly #hostServers = new HostServers();
  readonly #forwarder = new HostForwarder(this.#hostServers);
  readonly #dockerServers = new DockerServers();
  readonly #dockerPaths: DockerPaths;
  /**
   * The endpoints in each network namespace, by path. The endpoint that changed last is the last in its list.
   */
  readonly #endpoints = new Map<string, readonly Endpoint[]>();
  readonly #interceptions = new Map<string, Interception>();
  readonly #counts = new Map<Outcome, number>([
    ['answered', 0],
    ['forwarded', 0],
    ['denied', 0],
    ['malformed', 0],
    ['flood', 0],
  ]);
  readonly limitCounters: readonly LimitCounter[] = [
    { count: () => this.#counts.get('flood') ?? 0, finding: () => FLOOD },
  ];
  readonly #unwatch: Unwatch;
  /** Exists from a restart with running containers until `markSynced`. */
  #pendingNames: Promise<void> | undefined;
  #releaseQueries: () => void = () => undefined;
  /**
   * The networks whose records are still arriving, by ID. A host fetches them when its first container there
   * is created.
   */
  readonly #arrivals = new Map<string, Promise<void>>();
  #isClosed = false;

  constructor(options: NamesOptions) {
    this.#options = options;
    this.#kept = new KeptSockets(options.descriptors);
    this.#dockerPaths = new DockerPaths({
      ...options,
      endpointsIn: (netns) => this.#endpointsIn(netns),
      dockerServers: this.#dockerServers,
      hostServers: this.#hostServers,
    });

    const endpoints = options.endpoints.list();
    if (endpoints.some(({ netns }) => netns !== undefined)) {
      this.#pendingNames = new Promise((resolve) => {
        this.#releaseQueries = resolve;
      });
    }

    this.gatewayResolver = new GatewayResolver({
      answer: (id, query, transport) => this.#answerAtGateway(id, query, transport),
      routerOf: (id, closed) => {
        const fromHost = this.#forwarder.upstream(() => this.runtimeNames.value?.(id)?.upstream, closed);
        const netns = (): string | undefined => options.endpoints.get(id)?.netns;
        return this.#policed(netns, () => this.#networksAtGateway(id), fromHost);
      },
      count: (outcome) => this.#count(outcome),
      pendingNames: (id) => this.#pendingNamesIn(options.endpoints.get(id)?.netns),
      descriptors: options.descriptors,
      log: options.log,
    });
    this.metrics = namesMetrics({ counts: this.#counts, containers: () => this.#containerCount() });

    this.restored = Promise.all(
      endpoints.map((after) => this.#handleChange({ before: undefined, after }, true)),
    );
    this.#unwatch = unwatchAll(
      options.endpoints.watch((change) => this.#handleChange(change)),
      options.policy.changed.watch(() => {
        for (const each of this.#all()) this.#followPolicy(each);
      }),
      everySeconds(RETRY_SECONDS, () => this.#retryAndExpire()),
    );
  }

  /** Whether the resolver of a container is still being opened. */
  get isOpening(): boolean {
    return this.#all().some(({ resolver, failure }) => resolver === undefined && failure === undefined);
  }

  /** Whether queries for unknown names wait for `markSynced`. */
  get isWaitingForSync(): boolean {
    return this.#pendingNames !== undefined;
  }

  /**
   * Call when the runtimes have restored their containers, and the records of other hosts have arrived or are
   * overdue.
   */
  markSynced(): void {
    this.#pendingNames = undefined;
    this.#releaseQueries();
  }

  findings(): Finding[] {
    const byCause = new Map<string, Error[]>();
    for (const { failure } of this.#all().filter((each) => !isProvisional(each)))
      if (failure !== undefined) byCause.getOrInsertComputed(failure.message, () => []).push(failure);
    const findings = Array.from(byCause, ([message, failures]): Finding => ({
      ...findingOf('names', failures[0]),
      severity: 'warn',
      what: `containers cannot resolve the names of containers on other hosts (${failures.length} affected): ${message}`,
    }));

    const clients = [...this.#endpoints.values()].flatMap((endpoints) => {
      const client = endpoints.findLast(({ dns, hasGatewayDns }) => dns !== undefined || hasGatewayDns);
      const { name, project } = client?.workload ? identify(client.workload) : {};
      return client && name ? { name, project, networks: this.networksOf(client) } : [];
    });
    const ambiguous = ambiguousNames(clients, this.#options);

    return [
      ...limited(findings),
      ...this.gatewayResolver.findings(),
      ...limited(this.#all().flatMap((each) => this.#dockerPaths.findings(each))),
      ...this.#dockerServers.findings(),
      ...ambiguous,
    ];
  }

  /** The networks on which the queries of an endpoint's container are looked up, in search order. */
  networksOf({ id, hasGatewayDns }: Endpoint): NamedNetwork[] {
    return hasGatewayDns ? this.#networksAtGateway(id) : this.#networksOfEndpoint(id);
  }

  /** Stops answering, because the features that know the names close next. */
  async close(options?: CloseOptions): Promise<void> {
    this.#isClosed = true;
    this.#unwatch();

    this.#sockets.close();
    this.gatewayResolver.suspend();
    for (const { netns, resolver } of this.#all()) {
      if (resolver === undefined) continue;
      this.#kept.handOver(netns, resolver.descriptors, options);
      resolver.suspend();
    }
    this.markSynced();

    if (options?.removeTaps === true) await Promise.all(this.#all().map((each) => this.#stop(each)));
  }

  async closeLast(): Promise<void> {
    this.gatewayResolver.close();
    await Promise.all(
      this.#all().flatMap(({ netns, resolver }) => (resolver ? this.#release(netns, resolver) : [])),
    );
  }

  /** Ends a resolver with the daemon. */
  #release(netns: string, resolver: ContainerResolver): Promise<void> {
    return this.#kept.has(netns) ? resolver.leave() : resolver.close();
  }

  #all(): Interception[] {
    return [...this.#interceptions.values()];
  }

  #count(outcome: Outcome): void {
    this.#counts.set(outcome, this.#counts.get(outcome)! + 1);
  }

  /** The number of network namespaces whose queries reach overlayd. */
  #containerCount(): number {
    const intercepted = this.#all().flatMap(({ netns, resolver }) => (resolver === undefined ? [] : netns));
    const atGateway = [...this.gatewayResolver.endpoints].flatMap(
      (id) => this.#options.endpoints.get(id)?.netns ?? [],
    );
    return new Set([...intercepted, ...atGateway]).size;
  }

  /** Never rejects: a container starts even if it cannot resolve names. */
  async #handleChange({ before, after }: EndpointChange, isRestart = false): Promise<void> {
    const id = (after ?? before)?.id;
    const isNew = before === undefined && after !== undefined && !isRestart;
    if (isNew) this.#noteArrival(after.network);

    const updates = [...new Set([before?.netns, after?.netns])].flatMap((netns) => {
      if (netns === undefined) return [];

      const others = this.#endpoints.get(netns)?.filter((endpoint) => endpoint.id !== id) ?? [];
      const endpoints = after?.netns === netns ? [...others, after] : others;
      if (endpoints.length === 0) this.#endpoints.delete(netns);
      else this.#endpoints.set(netns, endpoints);

      if (isRestart) return this.#update(netns, endpoints, 'restart');
      const isAttach = before !== undefined && before.netns !== netns;
      return this.#update(netns, endpoints, isAttach ? 'attach' : 'change');
    });
    await Promise.all(updates);
  }

  #noteArrival(network: string): void {
    if (this.#arrivals.has(network)) return;

    const arrival = this.#options.arrivalOf?.(network);
    if (arrival === undefined) return;

    const arrived = arrival.then(() => void this.#arrivals.delete(network));
    this.#arrivals.set(network, arrived);
  }

  /** What a query for an unknown name from this namespace must wait for, if anything. */
  #pendingNamesIn(netns: string | undefined): Promise<void> | undefined {
    const arriving = this.#endpoints.get(netns ?? '')?.find(({ network }) => this.#arrivals.has(network));
    return this.#pendingNames ?? (arriving && this.#arrivals.get(arriving.network));
  }

  /** Starts, updates or stops the resolver of a namespace. */
  async #update(netns: string, endpoints: readonly Endpoint[], occasion: Occasion): Promise<void> {
    const dns = endpoints.findLast((endpoint) => endpoint.dns)?.dns;
    const container = containerOf(endpoints);
    const current = this.#interceptions.get(netns);

    if (current !== undefined && isReusable(current, dns, container)) {
      if (hasRuntimeRestarted(current.container, container)) this.#followUpstream(current);
      current.container = container;
      this.#followPolicy(current);
      return;
    }

    if (current !== undefined) void this.#stop(current);
    if (dns === undefined) return;

    const next: Interception = { netns, dns, container, sinceMs: monotonicMs() };
    if (isProvisional(next) && occasion === 'change') return;

    this.#interceptions.set(netns, next);
    const opening = this.#open(next);
    next.opening = opening;
    if (container !== undefined) return;

    // The container is about to start, and its first process may send a query at once.
    if (occasion === 'attach') void opening.then(() => this.#retryFast(next));
    await Promise.race([opening, sleep(ATTACH_WAIT_MS, undefined, { ref: false })]);
  }

  /**
   * The resolver stays when the runtime restarts, because the runtime's own resolver would answer in its
   * absence.
   */
  #followUpstream(interception: Interception): void {
    void interception.opening?.then(() => interception.resolver?.deleteStaleEntries());
  }

  /**
   * Docker before version 28 creates the namespace only after the attach, about 50 ms before it starts the
   * process.
   */
  async #retryFast(interception: Interception): Promise<void> {
    const endMs = monotonicMs() + FAST_RETRY_MS;
    const needsRetry = (): boolean =>
      interception.failure !== undefined && interception.container === undefined;

    while (needsRetry() && monotonicMs() < endMs) {
      await sleep(FAST_RETRY_PAUSE_MS, undefined, { ref: false });
      if (this.#isClosed || !this.#isCurrent(interception) || interception.failure === undefined) return;
      await this.#open(interception);
    }
  }

  #retryAndExpire(): void {
    for (const each of this.#all()) {
      const isExpired = isProvisional(each) && monotonicMs() - each.sinceMs > PROVISIONAL_MS;
      if (isExpired) void this.#stop(each);
      else if (each.failure !== undefined) void this.#open(each);
    }
  }

  #isCurrent(interception: Interception): boolean {
    return this.#interceptions.get(interception.netns) === interception;
  }

  async #stop({ netns, resolver }: Interception): Promise<void> {
    this.#interceptions.delete(netns);
    this.#kept.drop(netns);
    await resolver?.close();
  }

  /** Never rejects. An error is stored as `failure`. */
  async #open(interception: Interception): Promise<void> {
    const { log } = this.#options;
    const { netns, dns } = interception;
    const name = (): string => this.#endpoints.get(netns)?.at(-1)?.workload?.name ?? netns;
    delete interception.failure;

    try {
      const sockets = this.#kept.take(netns) ?? (await this.#sockets.open(netns, 'names'));
      const resolver = await ContainerResolver.open(sockets, {
        ...dns,
        answer: (query, transport) =>
          answerQuery(query, this.#networksOf(interception), Math.random(), transport),
        openTcpSocket: async () => (await this.#sockets.open(netns, 'tcp'))[0],
        isReady: () => isReady(interception) && !(isProvisional(interception) && this.isWaitingForSync),
        pendingNames: () => this.#pendingNamesIn(netns),
        count: (outcome) => this.#count(outcome),
        access: this.#accessOf(interception),
        police: (viaDocker, closed) => this.#routerOf(interception, viaDocker, closed),
        onFailure: (err) => {
          log.warn({ err, container: name() }, 'a DNS socket in a container failed and will be reopened');
          if (this.#isCurrent(interception)) this.#kept.drop(netns);
          void interception.resolver?.close();
          delete interception.resolver;
          interception.failure = err;
        },
        onConntrackFailure: (err) =>
          log.warn(
            { err, container: name() },
            'cannot delete the stale conntrack entries of DNS queries in a container',
          ),
      });

      // The endpoints may have left the namespace while the resolver was being opened.
      if (!this.#isCurrent(interception) || interception.failure !== undefined) await resolver.close();
      else if (this.#isClosed) await this.#release(netns, resolver);
      else {
        interception.resolver = resolver;
        this.#kept.keep(netns, resolver.descriptors);
        this.#followPolicy(interception);
      }
    } catch (error) {
      if (this.#isCurrent(interception)) this.#kept.drop(netns);
      interception.failure = error as Error;
      if (interception.container !== undefined)
        log.debug({ err: error, container: name() }, 'cannot intercept the DNS queries of a container');
    }
  }

  #routerOf(interception: Interception, viaDocker: Upstream, closed: AbortSignal): PolicedUpstream {
    const networks = (): NamedNetwork[] => this.#networksOf(interception);
    const fromHost = this.#forwarder.upstream(() => this.#dockerPaths.serversOf(interception), closed);
    const pathOf = (query: Uint8Array): Upstream =>
      this.#dockerPaths.leavesFromHost(interception, query, networks) ? fromHost : viaDocker;

    return this.#policed(() => interception.netns, networks, fromHost, {
      accepts: (query) => viaDocker.accepts(query),
      forwardUdp: (query, respond, gate) => pathOf(query).forwardUdp(query, respond, gate),
      forwardTcp: (query, signal, gate) => pathOf(query).forwardTcp(query, signal, gate),
    });
  }

  #policed(
    netns: () => string | undefined,
    networks: () => NamedNetwork[],
    fromHost: Upstream,
    usual = fromHost,
  ): PolicedUpstream {
    return new PolicedUpstream({
      policy: this.#options.policy,
      endpoints: () => this.#policedIn(netns()),
      match: (name) => lookUpName(name, networks()),
      fromHost,
      usual,
      onDenied: (endpoint, name) => this.denied.emit({ endpoint, name }),
    });
  }

  #endpointsIn(netns: string): PolicedEndpoint[] {
    return (this.#endpoints.get(netns) ?? []).flatMap(({ id }) => this.#options.policy.get(id) ?? []);
  }

  /** The endpoints of a namespace whose networks have a policy mode. */
  #policedIn(netns = ''): PolicedEndpoint[] {
    return this.#endpointsIn(netns).filter(({ mode }) => mode !== 'off');
  }

  #followPolicy(interception: Interception): void {
    interception.resolver?.setAccess(this.#accessOf(interception));
    this.#dockerPaths.allowServers(interception);
  }

  /** While policy limits the names of a container, Docker's resolver gets only those on its bridges. */
  #accessOf({ netns, container }: Interception): ResolverAccess {
    if (judgeName(this.#policedIn(netns), '') === 'open') return 'all';

    const hasBridge = container?.searchOrder?.some((network) => 'names' in network) === true;
    return hasBridge ? 'marked' : 'none';
  }

  #networksAtGateway(id: string, runtime = this.runtimeNames.value?.(id)): NamedNetwork[] {
    return [...this.#networksOfEndpoint(id), ...(runtime?.networks ?? [])].sort(byName);
  }

  #answerAtGateway(id: string, query: Uint8Array, transport: Transport): Verdict {
    const runtime = this.runtimeNames.value?.(id);
    const networks = this.#networksAtGateway(id, runtime);
    const isComplete = this.#pendingNamesIn(this.#options.endpoints.get(id)?.netns) === undefined;
    const domain = runtime && { name: runtime.domain, isComplete };

    return answerQuery(query, networks, Math.random(), transport, domain);
  }

  /** An endpoint's queries are looked up on all networks of its container. */
  #networksOfEndpoint(id: string): NamedNetwork[] {
    const netns = this.#options.endpoints.get(id)?.netns;
    if (netns === undefined) return [];
    return this.#networksOf({ netns, container: containerOf(this.#endpoints.get(netns) ?? []) });
  }

  #networksOf({ netns, container }: Pick<Interception, 'netns' | 'container'>): NamedNetwork[] {
    return searchedNetworks(this.#endpoints.get(netns) ?? [], container, this.#options);
  }
}

/** The latest description of the container to which the endpoints of one namespace belong. */
function containerOf(endpoints: readonly Endpoint[]): Container | undefined {
  return endpoints.findLast(({ workload }) => workload?.container)?.workload?.container;
}
