/** Reads the data of the status page from the admin API and the metrics, on request. */
import type { Route } from '../../platform/api/route.ts';
import type { Finding } from '../../platform/base/finding.ts';
import { doctorApi } from '../doctor/api.ts';
import { notReadyFinding } from '../../cluster/gossip/readiness.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import { networksApi } from '../../overlay/networks/api.ts';
import { servicesApi } from '../../overlay/services/api.ts';
import { statusApi } from '../status/api.ts';
import type { Status } from '../status/schemas.ts';
import { askRoutes } from './ask.ts';
import type { Ask } from './ask.ts';
import { Kept } from './kept.ts';
import {
  containerRows,
  containersOf,
  hostRows,
  networkRows,
  outsideHost,
  outsideNetwork,
  serviceRows,
} from './rows.ts';
import { Searchable } from './search.ts';
import type { Search } from './search.ts';
import { trafficOf } from './traffic.ts';
import type {
  ContainerRow,
  HostRow,
  InsideView,
  NetworkRow,
  OutsideView,
  ServiceRow,
  Summary,
} from './view.ts';
import type { OutsideHost, OutsideNetwork } from './view.ts';

interface Lists {
  readonly status: Status;
  readonly hosts: Searchable<HostRow>;
  readonly networks: Searchable<NetworkRow>;
  readonly containers: Searchable<ContainerRow>;
  readonly services: Searchable<ServiceRow>;
  /** Clients on other hosts search a separate list, because a search would otherwise reveal hidden fields. */
  readonly outsideHosts: Searchable<OutsideHost>;
  readonly outsideNetworks: Searchable<OutsideNetwork>;
}

const LISTS_MS = 1_500;
/** Findings are cached longer than other data, because the checks may open connections. */
const FINDINGS_MS = 10_000;
/** Older findings are from an earlier visit, and must not be shown as the current verdict. */
const FINDINGS_OVERDUE_MS = 20_000;
const FINDINGS_MAX = 30;
const SEVERITIES = ['error', 'warn', 'info'] as const;

export class PageState {
  readonly #metrics: readonly Metric[];
  readonly #lists: Kept<Lists>;
  readonly #findings: Kept<readonly Finding[]>;

  constructor(routes: readonly Route[], metrics: readonly Metric[]) {
    const ask = askRoutes(routes);
    this.#metrics = metrics;
    this.#lists = new Kept(LISTS_MS, () => readLists(ask));
    this.#findings = new Kept(FINDINGS_MS, () => ask(doctorApi.findings));
  }

  async inside(search: Search): Promise<InsideView> {
    const { status, hosts, networks, containers, services } = await this.#lists.get();
    const findings = this.#findingsNow(status);
    return {
      ...this.#summary(status, findings),
      findings: findings?.slice(0, FINDINGS_MAX) ?? [],
      hosts: hosts.list('hosts', search),
      networks: networks.list('networks', search),
      containers: containers.list('containers', search),
      services: services.list('services', search),
    };
  }

  async outside(search: Search): Promise<OutsideView> {
    const { status, outsideHosts, outsideNetworks } = await this.#lists.get();
    return {
      ...this.#summary(status, this.#findingsNow(status)),
      hosts: outsideHosts.list('hosts', search),
      networks: outsideNetworks.list('networks', search),
    };
  }

  /** Returns the findings, most severe first, or undefined while the checks are still running. */
  #findingsNow({ ready, notReady = 'alone' }: Status): Finding[] | undefined {
    const found = this.#findings.latest(FINDINGS_OVERDUE_MS);
    if (found === undefined) return undefined;
    const all = ready ? found : [notReadyFinding(notReady), ...found];
    return all.toSorted((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity));
  }

  #summary(status: Status, findings: readonly Finding[] | undefined): Summary {
    const { node, version, uptimeSeconds, peers } = status;
    const count = (severity: Finding['severity']): number =>
      findings?.filter((finding) => finding.severity === severity).length ?? 0;
    return {
      node,
      version,
      uptimeSeconds,
      traffic: trafficOf(this.#metrics),
      states: { ...peers, alive: peers.alive + 1 },
      ...(findings !== undefined && {
        problems: { error: count('error'), warn: count('warn'), info: count('info') },
      }),
    };
  }
}

async function readLists(ask: Ask): Promise<Lists> {
  const status = await ask(statusApi.status);
  const endpoints = containersOf(await ask(networksApi.fdb));
  const hosts = hostRows(status, await ask(statusApi.peers), endpoints);
  const networks = networkRows(status.networks, endpoints);
  return {
    status,
    hosts: new Searchable(hosts),
    networks: new Searchable(networks),
    containers: new Searchable(containerRows(endpoints)),
    services: new Searchable(serviceRows(await ask(servicesApi.list))),
    outsideHosts: new Searchable(hosts.map(outsideHost)),
    outsideNetworks: new Searchable(networks.map(outsideNetwork)),
  };
}
