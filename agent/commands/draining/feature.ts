/** The daemon's steps in the draining of this host's containers. client.ts calls them in their order. */
import type { z } from 'zod';
import { backendOf, isServing } from '../../../proto/services/backends.ts';
import { identify } from '../../../proto/services/containers.ts';
import { SHORT_ID, isService } from '../../../proto/services/services.ts';
import { namesOf } from '../../../proto/view/network-table.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { route } from '../../platform/api/route.ts';
import type { Route } from '../../platform/api/route.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { FULL_ID, hasContainerId, isSameRun } from '../../overlay/endpoints/drain-marks.ts';
import { announcedRole, nameOf } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoints } from '../../overlay/endpoints/endpoints.ts';
import type { Networks } from '../../overlay/networks/interface.ts';
import { servicesApi } from '../../overlay/services/api.ts';
import type { ChosenView } from '../../overlay/services/chosen-view.ts';
import type { BackendReports, Expectation } from './backend-reports.ts';
import { ConnectionWatch } from './connection-watch.ts';
import type { WatchOptions } from './connection-watch.ts';

export interface DrainingOptions extends Pick<WatchOptions, 'namespaces'> {
  readonly self: string;
  readonly endpoints: Pick<Endpoints, 'get' | 'list' | 'update' | 'drainMarks'>;
  readonly networks: Pick<Networks, 'find'>;
  /** Returns the name of a network. Throws OverlaydError if the network does not exist. */
  readonly networkName: (nameOrId: string) => string;
  readonly view: Pick<ChosenView, 'named' | 'endpointWith'>;
  readonly reports: Pick<BackendReports, 'confirm'>;
  readonly log: Log;
}

/** A name of a drained container, with its other backends on live hosts. */
interface AffectedName {
  readonly network: { readonly id: string; readonly name: string };
  readonly name: string;
  readonly others: readonly Winner[];
  /** A drained container serves the name so far. */
  readonly isServed: boolean;
}

type Replacements = z.infer<typeof servicesApi.replacements.response>;

export class DrainingFeature implements Feature {
  readonly routes: readonly Route[];
  readonly #options: DrainingOptions;
  /** By the path of the network namespace. */
  readonly #watches = new Map<string, ConnectionWatch>();

  constructor(options: DrainingOptions) {
    this.#options = options;
    this.routes = [
      route(servicesApi.localBackends, ({ parameters: { name = '' }, query }) =>
        this.#localBackends(name.toLowerCase(), query['network']),
      ),
      route(servicesApi.replacements, ({ body }) => this.#findReplacements(body.containers)),
      route(servicesApi.drain, ({ body }) => this.#mark(body.containers, true).then(() => body)),
      route(servicesApi.resume, ({ body }) => this.#mark(body.containers, false).then(() => body)),
      route(servicesApi.confirm, ({ body }) =>
        options.reports.confirm(this.#endpointsOf(body.containers).flatMap((each) => this.#stateOf(each))),
      ),
      route(servicesApi.connections, ({ body }) => this.#watch(body.containers, body.resets)),
    ];
  }

  close(): void {
    for (const watch of this.#watches.values()) watch.close();
  }

  #localBackends(name: string, network: string | undefined): { container: string; endpoint: string }[] {
    const { endpoints, networks, networkName } = this.#options;
    const only = network === undefined ? undefined : networkName(network);

    return endpoints.list().flatMap(({ id, network: networkId, workload }) => {
      if (workload === undefined || (only !== undefined && networks.find(networkId)?.name !== only))
        return [];
      const hasName = [workload.name, ...(workload.aliases ?? [])].some(
        (each) => each.toLowerCase() === name,
      );
      return hasName ? { container: workload.name, endpoint: id } : [];
    });
  }

  /** The endpoints of the containers on all their networks. A container may have stopped during its drain. */
  #endpointsOf(containers: readonly string[]): Endpoint[] {
    const all = this.#options.endpoints.list();
    const named = all.filter((endpoint) =>
      containers.some(
        (each) => hasContainerId(endpoint, each) || [endpoint.id, endpoint.workload?.name].includes(each),
      ),
    );
    return all.filter((endpoint) => named.some((each) => isSameRun(each, endpoint)));
  }

  /** The containers without an endpoint. Throws OverlaydError unless they are given by their full IDs. */
  #absentOf(containers: readonly string[]): string[] {
    const absent = containers.filter((each) => this.#endpointsOf([each]).length === 0);
    const unknown = absent.find((each) => !FULL_ID.test(each));
    if (unknown === undefined) return absent;

    const message = `no container on an overlay network of this host is named "${unknown}"`;
    throw new OverlaydError('OVL_SERVICE_UNKNOWN', message, {
      hint: '"overlayd containers" lists the containers. One that is not running needs its full ID.',
      exitCode: 5,
    });
  }

  async #mark(containers: readonly string[], isDrained: boolean): Promise<void> {
    const { endpoints, log } = this.#options;
    const changed = this.#endpointsOf(containers).filter((each) => (each.isDrained === true) !== isDrained);

    const ids = changed.flatMap(({ workload }) => workload?.container?.id ?? []);
    endpoints.drainMarks.setWaiting(
      isDrained ? this.#absentOf(containers) : [...containers, ...ids],
      isDrained,
    );
    await Promise.all(changed.map(({ id }) => endpoints.update(id, { isDrained: isDrained || undefined })));

    for (const container of new Set(changed.map(nameOf)))
      log.info({ container }, isDrained ? 'draining a container' : 'a container is no longer drained');
  }

  #stateOf(endpoint: Endpoint): Expectation[] {
    const { network, ips, workload } = endpoint;
    if (ips[0] === undefined || workload === undefined) return [];

    const state = announcedRole(endpoint)?.health ?? 'running';
    return [{ network, host: this.#options.self, ip: ips[0], isServing: isServing({ state }) }];
  }

  async #findReplacements(containers: readonly string[]): Promise<Replacements> {
    const { reports } = this.#options;
    const endpoints = this.#endpointsOf(containers);
    const absent = this.#absentOf(containers);
    const running = containers.filter((each) => !absent.includes(each));
    const unserved: Replacements['unserved'] = [];
    const replacements = new Map<string, Expectation>();

    for (const { network, name, others, isServed } of this.#affectedNames(endpoints)) {
      const { host, addresses: [ip] = [] } = others.map(backendOf).find(isServing) ?? {};
      if (host !== undefined && ip !== undefined)
        replacements.set(`${network.id} ${ip}`, { network: network.id, host, ip, isServing: true });
      else if (isServed) unserved.push({ network: network.name, name, hasOthers: others.length > 0 });
    }

    const { unconfirmed } = await reports.confirm([...replacements.values()]);
    return { containers: running, unserved, unconfirmed };
  }

  /**
   * The services of the endpoints. A container that has no service on any network counts with all its names,
   * because its clients can only be using these.
   */
  #affectedNames(endpoints: readonly Endpoint[]): Iterable<AffectedName> {
    const { networks, view } = this.#options;
    const own = endpoints.flatMap((endpoint) => {
      const network = networks.find(endpoint.network);
      const record = network && view.endpointWith(network.vni, endpoint.ips[0] ?? '');
      return network === undefined || record === undefined ? [] : { endpoint, network, record };
    });

    const all = own.flatMap(({ endpoint, network, record }) =>
      namesOf(record)
        .filter((name) => !SHORT_ID.test(name))
        .map((name) => {
          const sharing = view.named(network.vni, name, identify(record).project);
          const live = sharing.filter(({ held }) => !held);
          const others = live.filter((each) => !own.some((mine) => mine.record === each));
          const isServed = live.some((each) => !others.includes(each) && isServing(backendOf(each)));
          return { endpoint, network, name, others, isServed, isShared: isService(name, sharing) };
        }),
    );
    const affected = all.filter(
      ({ endpoint, isShared }) =>
        isShared || !all.some((each) => each.isShared && isSameRun(each.endpoint, endpoint)),
    );
    return new Map(affected.map((each) => [`${each.network.id} ${each.name}`, each])).values();
  }

  async #watch(
    containers: readonly string[],
    resets: boolean,
  ): Promise<{ open: number; unobserved: string[] }> {
    const drained = this.#endpointsOf(containers).filter((each) => each.isDrained && each.workload);
    for (const [netns, watch] of this.#watches) if (watch.hasEnded) this.#watches.delete(netns);

    const counts = await Promise.all(
      Array.from(
        Map.groupBy(drained, ({ netns }) => netns),
        async ([netns, endpoints]) => {
          const watch = netns === undefined ? undefined : this.#watchOf(netns, endpoints);
          watch?.renew(resets);
          return watch !== undefined && (await watch.started)
            ? { open: watch.open, unobserved: [] }
            : { open: 0, unobserved: endpoints.map(nameOf) };
        },
      ),
    );
    return {
      open: counts.reduce((sum, { open }) => sum + open, 0),
      unobserved: [...new Set(counts.flatMap(({ unobserved }) => unobserved))],
    };
  }

  #watchOf(netns: string, own: readonly Endpoint[]): ConnectionWatch {
    const { endpoints, namespaces, log } = this.#options;
    const isDrained = (): boolean => own.some(({ id }) => endpoints.get(id)?.isDrained === true);
    const ips = own.flatMap((endpoint) => endpoint.ips);
    return this.#watches.getOrInsertComputed(
      netns,
      () => new ConnectionWatch({ namespaces, netns, ips, isDrained, log }),
    );
  }
}
