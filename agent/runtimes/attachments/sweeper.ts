/**
 * Removes the attachments that no runtime will remove: those whose interface was deleted with its namespace,
 * and the leftovers of a crash or a reboot. It also reconnects the interfaces that could not be opened at the
 * start, and recreates those that were deleted while their namespace lives on.
 *
 * The interface or the namespace's identity is the evidence that a container exists, because a path such
 * as /proc/PID/ns/net can be reused. A TAP that was reopened inside its namespace is the exception: its
 * descriptor keeps the namespace alive, so the interface never vanishes. Such an attachment ends when its
 * path no longer leads to the interface.
 */
import { monotonicMs } from '../../platform/base/clock.ts';
import { findingOf, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import type { KeyedQueue } from '../../platform/base/serial-queue.ts';
import type { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { findInterface } from '../../overlay/endpoints/container-end.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoints } from '../../overlay/endpoints/endpoints.ts';
import type { Attacher } from './attacher.ts';
import { configureInterface } from './container-interface.ts';
import { rebuildRecord } from './lost-record.ts';
import type { RebuildParts } from './lost-record.ts';
import { fileIdentity, isUnusable, namespaceIdentity } from './namespaces.ts';
import type { AttachmentRecord } from './records.ts';
import { RUNTIME } from './runtime.ts';

export interface SweeperOptions extends RebuildParts {
  readonly endpoints: RebuildParts['endpoints'] &
    Pick<Endpoints, 'losses' | 'get' | 'list' | 'isOpen' | 'reopen' | 'recreate'>;
  readonly attacher: Pick<Attacher, 'remove'>;
  /** Serializes the operations on each attachment. */
  readonly queue: KeyedQueue;
  readonly log: Log;
}

const RETRY_MS = 5_000;

export class Sweeper {
  readonly #options: SweeperOptions;
  /** For each TAP of the earlier run, the `fileIdentity` of its path when that last led to the interface. */
  readonly #verified = new Map<string, string>();
  /** The last failure to reopen or remove each attachment. */
  readonly #failures = new Map<string, { readonly error: unknown; readonly atMs: number }>();

  constructor(options: SweeperOptions) {
    this.#options = options;
  }

  /** Handles every attachment that is not intact and not being changed. Never rejects. */
  async sweep(): Promise<void> {
    const { endpoints, queue } = this.#options;
    for (const id of this.#verified.keys()) if (endpoints.get(id) === undefined) this.#verified.delete(id);
    for (const id of this.#failures.keys()) if (this.#isSettled(id)) this.#failures.delete(id);
    const isDue = (id: string): boolean =>
      monotonicMs() - (this.#failures.get(id)?.atMs ?? -Infinity) >= RETRY_MS;
    const due = this.#ids().filter((id) => !this.#isSettled(id) && !queue.has(id) && isDue(id));
    await Promise.all(due.map((id) => queue.run(id, () => this.#handle(id))));
  }

  findings(): Finding[] {
    const findings = [...this.#failures].flatMap(([id, { error }]): Finding[] => {
      const record = this.#options.runtime.records.get(id);
      if (record === undefined || this.#options.endpoints.isOpen(id)) return [];
      const finding = findingOf('interface', error);
      const what = `container "${record.name}" is disconnected from network "${record.network}": ${finding.what}`;
      return [{ cure: 'Restart the container.', ...finding, what }];
    });
    return limited(findings);
  }

  #ids(): string[] {
    const { runtime, endpoints } = this.#options;
    const own = endpoints.list().filter((endpoint) => endpoint.runtime === RUNTIME);
    const withoutEndpoint = runtime.records.list().filter(({ id }) => endpoints.get(id) === undefined);
    return [...own, ...withoutEndpoint].map(({ id }) => id);
  }

  /** Whether the attachment is complete and connected, or has been removed completely. */
  #isSettled(id: string): boolean {
    const { runtime, endpoints } = this.#options;
    const [record, endpoint] = [runtime.records.get(id), endpoints.get(id)];
    if (record === undefined || endpoint === undefined) return (record ?? endpoint) === undefined;
    if (!endpoints.isOpen(id)) return false;
    return !mayKeepNamespaceAlive(endpoint) || this.#verified.get(id) === fileIdentity(record.netns);
  }

  async #handle(id: string): Promise<void> {
    const { runtime, endpoints, attacher, log } = this.#options;
    const endpoint = endpoints.get(id);
    let record = runtime.records.get(id);
    const fields = record === undefined ? {} : { container: record.name, network: record.network };
    try {
      if (record === undefined && endpoint?.hasLostRecord === true) {
        await rebuildRecord(this.#options, endpoint);
        record = runtime.records.get(id);
      }
      if (record !== undefined && endpoint === undefined && endpoints.losses.get(id) === undefined) {
        const { name: container, network, netns } = record;
        const cause = 'its record in the state directory was damaged';
        endpoints.losses.add({ id, sinceMs: 0, runtime: RUNTIME, netns, container, network, cause });
      }
      if (record === undefined || endpoint === undefined || !(await this.#reconnect(record, endpoint))) {
        await attacher.remove(id);
        const why = record === undefined ? 'a crash or a reboot has left it behind' : 'its interface is gone';
        log.info(fields, `removed an attachment, because ${why}`);
      }
      this.#failures.delete(id);
    } catch (err) {
      if (!this.#failures.has(id))
        log.warn({ err, ...fields }, 'an attachment could not be restored or removed; retrying');
      this.#failures.set(id, { error: err, atMs: monotonicMs() });
    }
  }

  /**
   * Reopens or recreates the interface. Returns false if the container has ended. Rejects if that cannot be
   * determined.
   */
  async #reconnect(record: AttachmentRecord, endpoint: Endpoint): Promise<boolean> {
    const { runtime, endpoints, networks } = this.#options;
    const { id, netns } = record;
    if (networks.isGone(endpoint.network)) return false;
    const identity = fileIdentity(netns);
    try {
      const isPresent = await runtime.namespaces.with(netns, async (interfaces) => {
        await this.#recreateIfDeleted(record, endpoint, interfaces);
        return findInterface(interfaces, endpoint) !== undefined;
      });
      if (!isPresent) return false;
    } catch (error) {
      if (isUnusable(error)) return false;
      throw error;
    }
    this.#verified.set(id, identity);
    await endpoints.reopen(id);
    return true;
  }

  /**
   * Does nothing if the path now leads to another namespace, or if an earlier release has not recorded the
   * identity.
   */
  async #recreateIfDeleted(
    record: AttachmentRecord,
    endpoint: Endpoint,
    interfaces: RemoteInterfaces,
  ): Promise<void> {
    const { endpoints, networks } = this.#options;
    if (endpoint.netnsIdentity !== namespaceIdentity(record.netns, interfaces)) return;
    await endpoints.recreate(record.id, interfaces, (current) =>
      // The store has just opened the interface, so the network is known. Source routing adds the prefixes.
      configureInterface(interfaces, current, record, {
        vni: networks.find(current.network)!.vni,
        prefixes: [],
      }),
    );
  }
}

function mayKeepNamespaceAlive({ isRestored, hasVeth }: Endpoint): boolean {
  return isRestored === true && hasVeth !== true;
}
