/**
 * Lets a container that is also attached to bridge networks of Podman resolve the names on all its networks.
 *
 * Podman writes the DNS server of each network into resolv.conf, in random order, and a client accepts the
 * first NXDOMAIN. The queries for aardvark-dns are therefore redirected to overlayd's resolver
 * (dns-redirect.ts), which also answers for the names on the container's bridges (bridges.ts).
 *
 * netavark tells a plugin nothing about the container's other networks, and may set them up later. A new
 * attachment therefore redirects the servers of all known bridges for a while, which covers the container's
 * first query. inotify reports any other bridge, before Podman writes its server into resolv.conf.
 */
import type { RuntimeNames } from '../../overlay/names/feature.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { isUnusable } from '../attachments/namespaces.ts';
import type { Namespaces } from '../attachments/namespaces.ts';
import type { AttachmentRecord, AttachmentRecords } from '../attachments/records.ts';
import { Bridges } from './bridges.ts';
import { setRedirect } from './dns-redirect.ts';
import { PODMAN } from './health-watcher.ts';

/** The search domain that Podman gives the containers on its bridges. */
const DOMAIN = 'dns.podman';
/** netavark has set up all networks of a container within this time. */
const STARTING_MS = 30_000;
const RETRY_MS = 10_000;

export interface BridgeNamesOptions {
  readonly records: Pick<AttachmentRecords, 'get' | 'list'>;
  readonly namespaces: Pick<Namespaces, 'withSocket'>;
  readonly log: Log;
}

/** The redirect of one attachment. */
interface Redirected {
  readonly record: AttachmentRecord;
  /** The servers of all bridges, which are redirected until `startingUntilMs`. */
  readonly allServers: readonly string[];
  readonly startingUntilMs: number;
  /**
   * The servers in the namespace's table, joined by commas. Undefined if an earlier run may have written the
   * table.
   */
  written: string | undefined;
  failure?: { readonly message: string; readonly retryMs: number };
}

export class BridgeNames implements Feature {
  readonly #options: BridgeNamesOptions;
  readonly #bridges = new Bridges();
  /** By the ID of the attachment. */
  readonly #redirected = new Map<string, Redirected>();
  readonly #task = new CoalescedTask(() => this.#updateAll());
  /** The timer covers retries, the end of STARTING_MS, and a host that has run out of inotify watches. */
  readonly #stopTimer = everySeconds(1, () => void this.update());

  constructor(options: BridgeNamesOptions) {
    this.#options = options;
    for (const record of this.#served())
      this.#redirected.set(record.id, { record, allServers: [], startingUntilMs: 0, written: undefined });
    this.#task.schedule();
  }

  /** Undefined unless the endpoint belongs to a container of Podman. */
  namesOf(endpoint: string): RuntimeNames | undefined {
    const record = this.#options.records.get(endpoint);
    if (record?.runtime !== PODMAN) return undefined;
    const networks = this.#bridges.of(record.container, monotonicMs(), record.name);
    const own = networks[0]?.entries.get(record.container)?.upstream ?? record.upstream ?? [];
    const upstream = own.length > 0 ? own : networks.flatMap((bridge) => bridge.upstream);
    return { networks, upstream, domain: DOMAIN };
  }

  /** Brings all redirects up to date. Never rejects: a container starts even if it cannot resolve names. */
  update(): Promise<void> {
    return this.#task.run();
  }

  findings(): Finding[] {
    return limited(
      [...this.#redirected.values()].flatMap(({ record, failure }): Finding[] => {
        if (failure === undefined || !this.namesOf(record.id)?.networks.length) return [];
        return [
          {
            check: 'names',
            severity: 'warn',
            what: `container ${record.name} may resolve only the names on its Podman bridge, and not those on network "${record.network}": ${failure.message}`,
            cure: 'Fix that error. overlayd tries again every 10 s.',
          },
        ];
      }),
    );
  }

  close(): Promise<void> {
    this.#stopTimer();
    this.#bridges.unwatch();
    return this.#task.close();
  }

  /** The attachments of Podman at whose gateway overlayd answers DNS queries. */
  #served(): AttachmentRecord[] {
    return this.#options.records
      .list()
      .filter(({ runtime, dns }) => runtime === PODMAN && dns.servers.length > 0);
  }

  async #updateAll(): Promise<void> {
    const served = new Map(this.#served().map((record) => [record.id, record]));
    if (served.size > 0) this.#bridges.watchOnce(() => void this.update());
    for (const [id, each] of this.#redirected) {
      if (served.get(id)?.netns === each.record.netns) continue;
      const mayExist = each.written !== '';
      if (mayExist && !(await this.#write(each, []))) continue;
      this.#redirected.delete(id);
    }
    for (const [id, record] of served) {
      const each = this.#redirected.get(id);
      await this.#refresh(each?.record.netns === record.netns ? each : this.#add(record));
    }
  }

  #add(record: AttachmentRecord): Redirected {
    const allServers = this.#bridges.allServers(monotonicMs());
    const each = { record, allServers, startingUntilMs: monotonicMs() + STARTING_MS, written: '' };
    this.#redirected.set(record.id, each);
    return each;
  }

  async #refresh(each: Redirected): Promise<void> {
    const nowMs = monotonicMs();
    const { container, name } = each.record;
    const attached = this.#bridges.of(container, nowMs, name).flatMap(({ servers }) => servers);
    const servers = [
      ...new Set([...attached, ...(nowMs < each.startingUntilMs ? each.allServers : [])]),
    ].sort();
    // A table of the earlier run does no harm while its attachment exists, so a restart enters only the
    // namespaces with a bridge.
    if (servers.join() !== (each.written ?? '')) await this.#write(each, servers);
  }

  /** Resolves to false if the write has to be repeated. */
  async #write(each: Redirected, servers: readonly string[]): Promise<boolean> {
    if (monotonicMs() < (each.failure?.retryMs ?? 0)) return false;
    const { id, name, netns, dns } = each.record;
    try {
      await this.#options.namespaces.withSocket(netns, 'netfilter', (netlink) =>
        setRedirect(netlink, id, { servers, gateways: dns.servers }),
      );
    } catch (err) {
      // The table has ended with its namespace.
      if (servers.length === 0 && isUnusable(err)) {
        each.written = '';
        return true;
      }
      if (each.failure === undefined)
        this.#options.log.warn(
          { err, container: name },
          "cannot update the redirect of a container's DNS queries",
        );
      each.failure = { message: (err as Error).message, retryMs: monotonicMs() + RETRY_MS };
      return false;
    }
    each.written = servers.join();
    delete each.failure;
    return true;
  }
}
