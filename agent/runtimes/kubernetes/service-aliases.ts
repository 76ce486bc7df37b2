/**
 * Gives each ready pod of this node the alias SERVICE.NAMESPACE.svc.cluster.local for its Services. Hosts
 * without kube-proxy then resolve and balance that name like any alias that containers share.
 *
 * The aliases are stored with the attachments, and stay as they are until the EndpointSlices have been
 * listed.
 */
import { isDeepStrictEqual } from 'node:util';
import { ALIASES_MAX } from '../../../proto/state/values/aliases.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { EndpointSource } from '../../overlay/endpoints/endpoint.ts';
import type { Attachments } from '../attachments/interface.ts';
import type { Collection } from './api/interface.ts';
import { objectsOf } from './policy/cluster-objects.ts';
import { namespaceId } from './policy/objects.ts';
import type { EndpointSlice } from './policy/objects.ts';

export interface ServiceAliasesOptions {
  readonly slices: Collection<EndpointSlice | null>;
  readonly endpoints: Pick<EndpointSource, 'get' | 'watch'>;
  readonly attachments: Pick<Attachments, 'list' | 'report'>;
  readonly log: Log;
}

const SUFFIX = '.svc.cluster.local';
const BATCH_MS = 100;
const RETRY_MS = 5_000;

export class ServiceAliases implements Feature {
  readonly #options: ServiceAliasesOptions;
  readonly #task = new CoalescedTask(() => this.#sync(), { delayMs: BATCH_MS });
  readonly #unwatch: Unwatch;

  constructor(options: ServiceAliasesOptions) {
    this.#options = options;
    this.#unwatch = unwatchAll(
      options.slices.changed.watch(() => this.#task.schedule()),
      options.endpoints.watch(({ before, after }) => {
        if (before?.workload === undefined && after?.workload !== undefined) this.#task.schedule();
      }),
    );
    this.#task.schedule();
  }

  close(): Promise<void> {
    this.#unwatch();
    return this.#task.close();
  }

  async #sync(): Promise<void> {
    const { slices, endpoints, attachments, log } = this.#options;
    if (!slices.isSynced) return;
    const pods = attachments.list().flatMap(({ id, name, aliases }) => {
      const { ips = [], policy } = endpoints.get(id) ?? {};
      const keys = policy?.names.pod;
      return keys ? { id, name, aliases, ips, keys, services: new Set<string>() } : [];
    });
    const podAt = new Map(pods.flatMap((pod) => pod.ips.map((ip) => [ip, pod] as const)));
    for (const { namespace, service, endpoints: backends } of objectsOf(slices)) {
      for (const { ip, isReady } of backends) {
        const pod = isReady ? podAt.get(ip) : undefined;
        // An EndpointSlice may list any address, and must not rename the pods of another namespace.
        if (pod?.keys.includes(namespaceId(namespace))) pod.services.add(`${service}.${namespace}${SUFFIX}`);
      }
    }
    for (const { id, name, aliases: before, services } of pods) {
      const others = before.filter((alias) => !alias.endsWith(SUFFIX));
      const aliases = [...others, ...[...services].sort()].slice(0, ALIASES_MAX);
      if (isDeepStrictEqual(aliases, before)) continue;
      await attachments.report(id, { aliases }).catch((err: unknown) => {
        if (endpoints.get(id) === undefined) return;
        log.warn({ err, container: name }, "cannot change the aliases of a pod's Services; retrying");
        this.#task.schedule(RETRY_MS);
      });
    }
  }
}
