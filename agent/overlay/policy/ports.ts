/**
 * Keeps the policy of each local port current, and announces the policy names of its container while its
 * network has a mode. Without a mode it announces only the Compose project, which no rule matches, so that
 * the clients on other hosts reach their own project's containers.
 *
 * A port gets its first policy when it is opened (endpoints/links.ts). This file gives it the sets, and every
 * later policy.
 */
import { isDeepStrictEqual } from 'node:util';
import { MISSING_RULES, setsOf } from '../../../proto/policy/compile.ts';
import { announcedNames, encodeNames } from '../../../proto/policy/names-record.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { macKey } from '../../../proto/state/values/mac.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Policy } from '../../datapath/dataplane/policy.ts';
import { nameOf, policyOf } from '../endpoints/endpoint.ts';
import type { Links, OpenLink } from '../endpoints/links.ts';
import type { PolicedEndpoint } from './interface.ts';
import { containerOf } from './lookups.ts';
import type { PolicyNetworks } from './networks.ts';
import type { Sets } from './sets.ts';

export interface PortsOptions {
  readonly links: Pick<Links, 'onPort' | 'listOpen'>;
  readonly networks: Pick<PolicyNetworks, 'find' | 'compile'>;
  readonly sets: Pick<Sets, 'acquire' | 'release' | 'renew'>;
  readonly state: Pick<StateNode, 'put' | 'delete'>;
  readonly dataplane: Pick<Policy, 'setPort'>;
  readonly log: Log;
}

interface NamesRecord {
  readonly vni: number;
  readonly mac: number;
  readonly value: Uint8Array;
}

interface OpenPort {
  readonly policed: PolicedEndpoint;
  readonly record: NamesRecord | undefined;
}

/** The last verdicts of a closed port have arrived long before this. */
const KEEP_CLOSED_MS = 60_000;

export class PolicedPorts {
  readonly #options: PortsOptions;
  readonly #open = new Map<number, OpenPort>();
  /** The last endpoint on each recently closed port, oldest first. */
  readonly #closed = new Map<number, { readonly policed: PolicedEndpoint; readonly atMs: number }>();
  /** The port of each open endpoint, by ID. */
  readonly #ports = new Map<string, number>();
  /** The port that has written each record, by VNI and MAC. A container's successor may have its MAC. */
  readonly #writers = new Map<string, number>();
  /** The DNS servers that have a built-in rule, by the ID of the endpoint. */
  readonly #dnsServers = new Map<string, readonly string[]>();

  constructor(options: PortsOptions) {
    this.#options = options;
  }

  list(): PolicedEndpoint[] {
    return Array.from(this.#open.values(), ({ policed }) => policed);
  }

  get(id: string): PolicedEndpoint | undefined {
    return this.#open.get(this.#ports.get(id) ?? -1)?.policed;
  }

  onPort(port: number): PolicedEndpoint | undefined {
    return (this.#open.get(port) ?? this.#closed.get(port))?.policed;
  }

  allowDnsServers(id: string, servers: readonly string[]): void {
    const port = this.#ports.get(id);
    if (port === undefined || isDeepStrictEqual(servers, this.#dnsServers.get(id) ?? [])) return;

    this.#dnsServers.set(id, servers);
    this.refresh(port);
  }

  /** Call when a network has changed. */
  refreshAll(): void {
    for (const link of this.#options.links.listOpen()) this.#put(link);
  }

  /** Call when a port was opened or closed, or its endpoint has changed. */
  refresh(port: number): void {
    const link = this.#options.links.onPort(port);
    if (link !== undefined) return this.#put(link);
    const before = this.#open.get(port);
    if (before === undefined) return;
    // The port keeps its policy until the data path has closed it. Without its sets, it only allows less.
    this.#open.delete(port);
    this.#rememberClosed(before.policed);
    this.#ports.delete(before.policed.endpoint.id);
    this.#dnsServers.delete(before.policed.endpoint.id);
    this.#withdraw(port, before.record);
    this.#options.sets.release(setsOf(before.policed.rows));
  }

  #rememberClosed(policed: PolicedEndpoint): void {
    const now = monotonicMs();
    for (const [port, { atMs }] of this.#closed) {
      if (now - atMs < KEEP_CLOSED_MS) break;
      this.#closed.delete(port);
    }
    this.#closed.set(policed.port, { policed, atMs: now });
  }

  #put({ endpoint, port, mac, network: { vni } }: OpenLink): void {
    const { networks, sets, dataplane } = this.#options;
    const placed = networks.find(endpoint.network);
    const compiled = networks.compile(endpoint, this.#dnsServers.get(endpoint.id));
    // The network was removed. The port keeps its policy until it is closed.
    if (placed === undefined || compiled === undefined) return;
    const {
      definition: network,
      network: { mode },
    } = placed;
    const before = this.#open.get(port);
    const declared = policyOf(endpoint);
    // The mark of a network's first rules may arrive before them, which must not interrupt its containers.
    const isKept =
      compiled.problem === MISSING_RULES &&
      before?.policed.mode === mode &&
      isDeepStrictEqual(before.policed.declared, declared);
    const policed = { ...(isKept ? before.policed : compiled), endpoint, network, port, mode, declared };
    // The sets of `dns:` rules follow from the endpoint, and from the lookups of its container.
    this.#open.set(port, { policed, record: before?.record });
    this.#ports.set(endpoint.id, port);
    if (before !== undefined && containerOf(before.policed) !== containerOf(policed))
      sets.renew([...(policed.dns?.sets.values() ?? [])]);
    sets.acquire(setsOf(policed.rows));
    dataplane.setPort(port, policed.rows);
    sets.release(setsOf(before?.policed.rows));

    const { project } = announcedNames({ project: policed.names.project ?? endpoint.workload?.project });
    const value = encodeNames({ ...(mode !== 'off' && policed.names), project });
    let record = value && { vni, mac, value };
    if (!isDeepStrictEqual(record, before?.record)) {
      if (record?.vni !== before?.record?.vni) this.#withdraw(port, before?.record);
      record &&= this.#announce(policed, record);
    }
    this.#open.set(port, { policed, record });
    this.#closed.delete(port);
  }

  /** Returns undefined if the replicated state has no room for the record. The next change tries again. */
  #announce({ port, endpoint }: PolicedEndpoint, record: NamesRecord): NamesRecord | undefined {
    const { state, log } = this.#options;
    this.#writers.set(`${record.vni} ${record.mac}`, port);
    try {
      state.put(monotonicMs(), record.vni, TABLE.policyNames, macKey(record.mac), record.value);
      return record;
    } catch (err) {
      if (!(err instanceof RangeError)) throw err;
      this.#withdraw(port, record);
      const message = 'the policy names of a container cannot be announced, so no rule matches it by name';
      log.error({ err, container: nameOf(endpoint) }, message);
      return undefined;
    }
  }

  #withdraw(port: number, record: NamesRecord | undefined): void {
    const key = `${record?.vni} ${record?.mac}`;
    if (record === undefined || this.#writers.get(key) !== port) return;
    this.#writers.delete(key);
    this.#options.state.delete(monotonicMs(), record.vni, TABLE.policyNames, macKey(record.mac));
  }
}
