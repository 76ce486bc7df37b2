/**
 * Reads details that Docker shows for single containers only: the aliases on a network and the network
 * namespace. They are requested for each start of a container, after a change of its name or networks, and
 * whenever events may have been missed.
 *
 * Docker answers only when a container has started, so nothing waits for this: `inspected` signals the
 * result.
 */
import type { EndpointPolicy } from '../../../../proto/policy/declared.ts';
import { nameKey } from '../../../../proto/services/containers.ts';
import { SHORT_ID } from '../../../../proto/services/services.ts';
import { ENDPOINT_NAME_MAX_BYTES } from '../../../../proto/state/values/endpoint.ts';
import { logFinding } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import type { Log } from '../../../platform/base/log.ts';
import { Signal } from '../../../platform/base/signal.ts';
import type { Description } from '../../../overlay/endpoints/description.ts';
import type { Container, SearchedNetwork, Workload } from '../../../overlay/endpoints/endpoint.ts';
import { reachableServers } from '../../../overlay/names/docker-servers.ts';
import { CONTAINER_LABELS, ignoredKeysFinding } from '../../../overlay/endpoints/label-keys.ts';
import { isReadOnly } from '../../engine-api/api.ts';
import type { DockerApi } from '../../engine-api/api.ts';
import { descriptionOf } from '../../engine-api/description.ts';
import type { Attachment, DockerContainer, DockerEvent } from '../../engine-api/schemas.ts';
import type { Attached, Details, StoredContainer } from './container-file.ts';
import type { ContainerLabels } from './container-labels.ts';
import {
  COMPOSE_SERVICE,
  ignoredLabels,
  imagePolicyFindings,
  labelFinding,
  policyOfLabels,
} from './labels.ts';
import type { SortedLabels } from './labels.ts';
import {
  COMPOSE_PROJECT,
  isEnd,
  joinedService,
  roleOf,
  wantsVip,
} from '../../../overlay/endpoints/service-role.ts';
import type { ContainerState } from '../../../overlay/endpoints/service-role.ts';

export interface DetailsDeps {
  readonly api: Pick<DockerApi, 'container'>;
  readonly labels: Pick<ContainerLabels, 'of'>;
  readonly log: Log;
}

/** A container on an overlay network whose details are known. */
export interface RunningContainer {
  readonly name: string;
  readonly netns: string;
  /** Its overlay networks, with Docker's name of the network and the ID of the endpoint. */
  readonly networks: readonly { readonly name: string; readonly endpoint: string }[];
  readonly container: Container;
}

/** An overlayd network, or another Docker network that containers of an overlayd network are attached to. */
export type SeenNetwork = Omit<Attached, 'endpoint'>;

interface Watched extends ContainerState {
  name: string;
  /** By Docker's ID of the network. */
  readonly attached: Map<string, Attached>;
  /** The container's state when its details were requested; empty if they must be requested. */
  askedAs: string;
  run: number;
  details?: Details;
  description?: Description | undefined;
  /** The number of events that changed its health, paused it or ended it. */
  events: number;
  /** The endpoints that existed when its health was last read. A later one may belong to another start. */
  knownEndpoints: readonly string[];
  /** A proxy in front of Docker has forbidden the last inspection, so no health can be expected. */
  isForbidden?: boolean;
}

/** The names that Docker's resolver knows on a network, in lower case. */
interface NamesOnNetwork {
  readonly names: ReadonlySet<string>;
  /** False while the aliases of a container have not been read. */
  readonly isComplete: boolean;
}

const REQUESTS_AT_ONCE = 4;
const RETRY_MS = 1_000;
/** Docker networks without name resolution. */
const NAMELESS = new Set(['bridge', 'host', 'none']);

export class ContainerDetails {
  /**
   * The details of a container have arrived. Carries the IDs of its other Docker networks, which must be
   * read, too.
   */
  readonly inspected = new Signal<readonly string[]>();
  /** By container ID; undefined until Docker has reported a container. */
  running: ReadonlyMap<string, RunningContainer> | undefined;
  readonly #deps: DetailsDeps;
  readonly #containers = new Map<string, Watched>();
  readonly #queue = new Set<string>();
  /** One request per container at a time, so that an older answer cannot overwrite a newer one. */
  readonly #asking = new Set<string>();
  #run = 0;
  #retry: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(deps: DetailsDeps) {
    this.#deps = deps;
  }

  /** Restores the containers of an earlier run. Their details are requested again when Docker lists them. */
  restore(containers: readonly StoredContainer[]): void {
    for (const { id, attached, ...stored } of containers) {
      const knownEndpoints = endpointsOf(Object.values(attached));
      const unasked = { askedAs: '', run: this.#run, events: 0, knownEndpoints };
      this.#containers.set(id, { ...stored, ...unasked, attached: new Map(Object.entries(attached)) });
    }
    if (containers.length > 0) this.#updateRunning();
  }

  /** The containers to restore in the next run. */
  stored(): StoredContainer[] {
    return [...this.#containers].flatMap(([id, { name, attached, details, health, isEnding, isPaused }]) =>
      details === undefined
        ? []
        : { id, name, attached: Object.fromEntries(attached), details, health, isEnding, isPaused },
    );
  }

  /** Docker is down. When it returns, its resolvers have other ports. */
  disconnected(): void {
    this.#run++;
  }

  findings(hasPolicy: (overlay: string) => boolean): Finding[] {
    return [...this.#containers.values()].flatMap(({ name, attached, details }) => {
      const overlays = [...attached.values()].flatMap(({ overlay }) => overlay ?? []);
      if (details === undefined || overlays.length === 0) return [];
      const labels = ignoredLabels(details).map((each) => labelFinding(name, each));
      const ignored = [...labels, ...ignoredOptions(name, attached, details)];
      return overlays.some(hasPolicy) ? [...ignored, ...imagePolicyFindings(name, details)] : ignored;
    });
  }

  /** Sets the containers on a Docker network. */
  see(network: string, seen: SeenNetwork, containers: Readonly<Record<string, Attachment>>): void {
    let hasLeft = false;
    for (const [id, { attached }] of this.#containers) {
      if (containers[id] === undefined && attached.delete(network)) hasLeft = true;
      if (attached.size === 0) this.#containers.delete(id);
    }
    for (const [id, { Name: name, EndpointID: endpoint }] of Object.entries(containers)) {
      // While a container starts, Docker shows its endpoint without it.
      if (id.startsWith('ep-')) continue;
      const watched = this.#containers.get(id) ?? {
        name,
        attached: new Map(),
        askedAs: '',
        run: 0,
        health: '',
        isEnding: false,
        isPaused: false,
        events: 0,
        knownEndpoints: [],
      };
      watched.name = name;
      watched.attached.set(network, { ...seen, endpoint });
      this.#containers.set(id, watched);
      if (watched.askedAs !== this.#signature(watched)) this.#queue.add(id);
    }
    if (hasLeft) {
      this.#dropOthers();
      this.#updateRunning();
    }
    this.#ask();
  }

  /**
   * Requests the details again, also if a request is under way, because its answer may predate the change.
   */
  renew(id: string): void {
    const watched = this.#containers.get(id);
    if (watched === undefined) return;
    watched.askedAs = '';
    this.#queue.add(id);
    this.#ask();
  }

  /**
   * The networks of other drivers that containers of overlay networks are attached to. Docker resolves the
   * names on them.
   */
  otherNetworks(): Set<string> {
    return new Set([...this.#containers.values()].flatMap(otherNetworksOf));
  }

  /**
   * The container's aliases on a Docker network. The service that its label names comes first. If it asks for
   * virtual IPs, only the aliases that get one precede its short ID.
   */
  aliases(id: string, network: string): readonly string[] {
    const { name = '', details } = this.#containers.get(id) ?? {};
    const { networks = [], labels = {} } = details ?? {};
    const found = networks.find((each) => each.id === network);
    const service = joinedService(labels, found?.aliases ?? []);
    const names = service === undefined ? [] : [service];
    // The endpoint record cuts a long name, and Docker 20.10 does not list the name among the aliases.
    const longName = name.length > ENDPOINT_NAME_MAX_BYTES ? [name] : [];
    if (found === undefined) return [];

    const shortId = id.slice(0, 12);
    // Compose also gives a container its name as an alias.
    const withVip = found.vipAliases?.filter((alias) => nameKey(alias) !== nameKey(name));
    return [...names, ...(withVip ? [...withVip, shortId] : []), ...found.aliases, shortId, ...longName];
  }

  /** The container's Compose project, if it has been inspected. */
  project(id: string): string | undefined {
    return this.#containers.get(id)?.details?.labels[COMPOSE_PROJECT];
  }

  /** Undefined until this run has inspected the container. */
  description(id: string): Description | undefined {
    return this.#containers.get(id)?.description;
  }

  /** Undefined unless the container has been inspected and has a label of network policy. */
  rules(id: string): EndpointPolicy | undefined {
    const details = this.#containers.get(id)?.details;
    const policy = details && policyOfLabels(details);
    return (policy?.allow ?? policy?.allowOut ?? policy?.groups ?? policy?.pending) === undefined
      ? undefined
      : policy;
  }

  /** The container's role on a Docker network. It is `starting` until its health has been read. */
  role(id: string, network: string): Workload['role'] {
    const watched = this.#containers.get(id);
    if (watched === undefined) return undefined;
    const { attached, details, knownEndpoints, isForbidden = false } = watched;
    const isKnown = isForbidden || knownEndpoints.includes(attached.get(network)?.endpoint ?? '');
    const aliases = details?.networks.find((each) => each.id === network)?.aliases;
    return roleOf(details?.labels ?? {}, isKnown ? watched : { ...watched, health: 'starting' }, aliases);
  }

  /**
   * Updates a container's state from an event. Returns true if its role may have changed.
   *
   * The other events need nothing: `restart` and `stop` follow `die` and `start`, `oom` is followed by `die`
   * if it ended the container, and `update` changes only resources and the restart policy.
   */
  handleEvent({ Action, Actor: { ID, Attributes } }: DockerEvent): boolean {
    const watched = this.#containers.get(ID);
    if (watched === undefined) return false;
    const [, health] = /^health_status: (\w+)$/.exec(Action) ?? [];
    const stopSignal = watched.details?.stopSignal ?? '';
    // A pause makes a container unhealthy in Docker without an event, so checks that fail afterwards cause
    // none either.
    const mayHaveFailedCheck =
      Action === 'exec_die' && Attributes['exitCode'] !== '0' && watched.health === 'healthy';
    if (Action === 'rename' || mayHaveFailedCheck) this.renew(ID);
    if (Action === 'start') {
      Object.assign(watched, { isEnding: false, isPaused: false });
      if (watched.health !== '') watched.health = 'starting';
    } else if (Action === 'die' || (Action === 'kill' && isEnd(Attributes['signal'] ?? '', stopSignal))) {
      watched.isEnding = true;
      if (Action === 'die') watched.events++;
    } else if (Action === 'pause' || Action === 'unpause') {
      watched.isPaused = Action === 'pause';
      watched.events++;
    } else if (health !== undefined) {
      watched.health = health;
      watched.events++;
    } else return false;
    return true;
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#retry);
  }

  /** Each start of a container creates new endpoints. */
  #signature({ attached }: Watched): string {
    return [this.#run, ...endpointsOf(attached.values())].join(' ');
  }

  #ask(): void {
    for (const id of this.#queue) {
      if (this.#isClosed || this.#asking.size >= REQUESTS_AT_ONCE) return;
      if (this.#asking.has(id)) continue;
      this.#queue.delete(id);
      const watched = this.#containers.get(id);
      if (watched !== undefined) void this.#askFor(id, watched);
    }
  }

  async #askFor(id: string, watched: Watched): Promise<void> {
    this.#asking.add(id);
    const signature = this.#signature(watched);
    const run = this.#run;
    const { events } = watched;
    const endpoints = endpointsOf(watched.attached.values());
    watched.askedAs = signature;
    try {
      const inspected = await this.#deps.api.container(id);
      const { Config, Image, ImageManifestDescriptor } = inspected;
      const labelled = { Id: id, ImageID: Image, ImageManifestDescriptor, Labels: Config.Labels };
      const details = detailsOf(inspected, await this.#deps.labels.of(labelled, watched.details));
      if (watched.details?.pid !== details.pid) {
        watched.isEnding &&= watched.details === undefined;
        this.#logIgnoredLabels(watched, details);
      }
      if (watched.events === events) {
        watched.health = inspected.State.Health?.Status ?? '';
        watched.isPaused = inspected.State.Paused;
        watched.knownEndpoints = endpoints;
      } else {
        // An event has overtaken the answer, which still shows whether the container has a health check.
        if (inspected.State.Health) watched.health ||= 'starting';
        this.renew(id);
      }
      Object.assign(watched, { details, run, isForbidden: false });
      watched.description ??= descriptionOf(id, inspected);
      this.#updateRunning();
      this.inspected.emit(otherNetworksOf(watched));
    } catch (error) {
      watched.askedAs = '';
      if (isReadOnly(error) && watched.isForbidden !== true) {
        watched.isForbidden = true;
        this.inspected.emit([]);
      }
      this.#deps.log.debug({ err: error }, 'a container could not be inspected; retrying');
      this.#retryLater();
    } finally {
      this.#asking.delete(id);
      this.#ask();
    }
  }

  #logIgnoredLabels(watched: Watched, details: Details): void {
    if (!isOnOverlay(watched) || details.pid === 0) return;
    for (const { problem, fix } of ignoredLabels(details))
      this.#deps.log.warn(
        { container: watched.name },
        `a label of a container is ignored: ${problem}. ${fix}`,
      );
    for (const each of ignoredOptions(watched.name, watched.attached, details))
      logFinding(this.#deps.log, each);
  }

  /** Forgets the networks of other drivers that no container of an overlay network is attached to. */
  #dropOthers(): void {
    const others = this.otherNetworks();
    for (const [id, { attached }] of this.#containers) {
      for (const [network, { overlay }] of attached)
        if (overlay === undefined && !others.has(network)) attached.delete(network);
      if (attached.size === 0) this.#containers.delete(id);
    }
  }

  #retryLater(): void {
    clearTimeout(this.#retry);
    if (this.#isClosed) return;
    this.#retry = setTimeout(() => {
      for (const [id, { askedAs }] of this.#containers) if (askedAs === '') this.#queue.add(id);
      this.#ask();
    }, RETRY_MS);
  }

  #updateRunning(): void {
    const cache = new Map<string, NamesOnNetwork>();
    const namesOn = (network: string): NamesOnNetwork =>
      cache.getOrInsertComputed(network, () => this.#namesOn(network));
    const running = new Map<string, RunningContainer>();
    for (const [id, watched] of this.#containers) {
      const { name, attached, details, run } = watched;
      const networks = [...attached.values()].filter(({ overlay }) => overlay !== undefined);
      if (details === undefined || details.namespace === '' || networks.length === 0) continue;
      const container: Container = {
        id,
        pid: details.pid,
        hasOtherNetworks: details.networks.length > networks.length,
        ...bypassOf(attached, details),
        resolverGeneration: run,
        ...(details.dnsServers && { dnsServers: details.dnsServers }),
        ...(details.hasLoopbackDns === true && { hasLoopbackDns: true }),
        searchOrder: searchOrder(attached, details, (network) => namesOn(network).names),
        isIncomplete: otherNetworksOf(watched).some(
          (network) => !attached.has(network) || !namesOn(network).isComplete,
        ),
      };
      running.set(id, { name, netns: details.namespace, networks, container });
    }
    this.running = running;
  }

  #namesOn(network: string): NamesOnNetwork {
    const names = new Set<string>();
    let isComplete = true;
    for (const { name, attached, details } of this.#containers.values()) {
      if (!attached.has(network)) continue;
      isComplete &&= details !== undefined;
      const aliases = details?.networks.find(({ id }) => id === network)?.aliases ?? [];
      for (const each of [name, ...aliases]) names.add(each.toLowerCase());
    }
    return { names, isComplete };
  }
}

function detailsOf(
  { State, Config, HostConfig, NetworkSettings }: DockerContainer,
  labels: SortedLabels,
): Details {
  const networks = Object.entries(NetworkSettings.Networks).map(
    ([name, { NetworkID, Aliases, DNSNames, Links, DriverOpts, GwPriority, Gateway, IPv6Gateway }]) => ({
      id: NetworkID,
      name,
      aliases: [...Aliases, ...DNSNames],
      ...(wantsVip(labels.labels) && { vipAliases: givenAliases(Aliases, Config) }),
      links: Links,
      options: Object.keys(DriverOpts).filter((key) => !key.startsWith('com.docker.')),
      priority: GwPriority,
      gateways: Number(Gateway !== '') + Number(IPv6Gateway !== ''),
    }),
  );
  const namespace = NetworkSettings.SandboxKey;
  const dnsServers = reachableServers(HostConfig.Dns);
  const servers = {
    ...(dnsServers.length > 0 && { dnsServers }),
    ...(dnsServers.length < HostConfig.Dns.length && { hasLoopbackDns: true }),
  };
  return { pid: State.Pid, namespace, stopSignal: Config.StopSignal, ...servers, ...labels, networks };
}

/** The aliases that the user has given. Before API 1.45, Docker adds the short ID and the host name. */
function givenAliases(aliases: readonly string[], { Hostname, Labels }: DockerContainer['Config']): string[] {
  const given = aliases.filter((alias) => !SHORT_ID.test(alias));
  const mayHaveAddedHostname = given.length < aliases.length && Hostname !== Labels[COMPOSE_SERVICE];
  return mayHaveAddedHostname ? given.filter((alias) => alias !== Hostname) : given;
}

/** A network that has not been read yet may be an overlay network. Docker's default bridge is never read. */
function bypassOf(attached: Watched['attached'], { networks }: Details): Pick<Container, 'bypass'> {
  const others = [...attached.values()].filter(({ overlay }) => overlay === undefined);
  if (networks.some(({ name }) => name === 'bridge') || others.some(({ isInternal }) => isInternal !== true))
    return { bypass: 'egress' };
  return others.length > 0 ? { bypass: 'internal' } : {};
}

/** Podman takes rules as options of a container's network, but Docker's driver has no such options. */
function ignoredOptions(container: string, attached: Watched['attached'], { networks }: Details): Finding[] {
  return networks.flatMap(({ id, name, options = [] }) =>
    ignoredKeysFinding(
      attached.get(id)?.overlay === undefined ? [] : options,
      `the driver options of container "${container}" on network "${name}" are ignored`,
      `Recreate the container without them. overlayd reads only its labels: ${CONTAINER_LABELS.join(', ')}.`,
      'docker-option',
    ),
  );
}

function endpointsOf(attached: Iterable<Attached>): string[] {
  return Array.from(attached, ({ endpoint }) => endpoint).sort();
}

function isOnOverlay({ attached }: Watched): boolean {
  return [...attached.values()].some(({ overlay }) => overlay !== undefined);
}

/** The networks of a container on an overlay network that are not known as overlay networks. */
function otherNetworksOf(watched: Watched): string[] {
  if (!isOnOverlay(watched)) return [];
  return (watched.details?.networks ?? []).flatMap(({ id, name }) =>
    NAMELESS.has(name) || watched.attached.get(id)?.overlay !== undefined ? [] : [id],
  );
}

// Sorts the networks of a container into the order in which Docker's resolver searches them (moby,
// libnetwork/sandbox.go: Endpoint.Less and ByNetworkType). Docker's API does not show that order, only the
// facts from which it follows.

type Settings = Details['networks'][number];

/** `namesOn` returns the container names and aliases on a network of another driver. */
function searchOrder(
  attached: ReadonlyMap<string, Attached>,
  { networks }: Details,
  namesOn: (network: string) => ReadonlySet<string>,
): SearchedNetwork[] {
  const all = Array.from(attached, ([id, network]) => {
    const settings = networks.find((each) => each.id === id);
    return { ...network, id, links: linksOf(settings), rank: rankOf(network, settings) };
  });
  all.sort((a, b) => {
    const differences = a.rank.map((value, index) => b.rank[index]! - value);
    return differences.find((difference) => difference !== 0) ?? (a.name < b.name ? -1 : 1);
  });
  return all.map(({ id, name, links, overlay, endpoint }) =>
    overlay === undefined ? { name, links, names: namesOn(id) } : { name, links, overlay, endpoint },
  );
}

/** The first difference decides, and the higher value comes first. */
function rankOf({ isSwarm = false, isInternal = false }: Attached, settings: Settings | undefined): number[] {
  return [Number(isSwarm), settings?.priority ?? 0, Number(!isInternal), settings?.gateways ?? 0];
}

/** A link is `TARGET`, `TARGET:ALIAS` or `/TARGET:/CONTAINER/ALIAS`. */
function linksOf(settings: Settings | undefined): ReadonlyMap<string, string> {
  return new Map(
    settings?.links?.map((link) => {
      const [target = '', alias = target] = link.split(':');
      return [alias.slice(alias.lastIndexOf('/') + 1), target.replace(/^\//, '')];
    }),
  );
}
