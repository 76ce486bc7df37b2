/**
 * Compares the Pods of this Node with its endpoints, and reports the Pods that run without one.
 *
 * A Pod's status lags behind the runtime's calls of the plugin. A Pod whose endpoint was removed may
 * therefore have ended. But a Pod that shows an address before it ever had an endpoint has bypassed overlayd.
 */
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoints } from '../../overlay/endpoints/endpoints.ts';
import { ignoredKeysFinding } from '../../overlay/endpoints/label-keys.ts';
import type { Losses } from '../../overlay/endpoints/losses.ts';
import { CAUSE } from '../../platform/base/findings/causes.ts';
import { FindingLog, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { PodReference, Pods } from '../cni/pods.ts';
import type { Collection } from './api/interface.ts';
import type { Pod } from './policy/objects.ts';

/** The kubelet reports the end of a sandbox within this time. */
const STATUS_LAG_MS = 30_000;
/** A sandbox is usually created within seconds, because it needs none of the Pod's images. */
const SANDBOX_MS = 60_000;

export const CHECK_DIRECTORIES =
  'Set the Helm values cni.confDir and cni.binDir, or the two paths in the manifest, to the CNI directories of the runtime, which "crictl info" shows.';

export interface LocalPodsParts {
  readonly self: string;
  readonly pods: Pick<Collection<Pod | null>, 'objects' | 'isSynced' | 'problem' | 'changed'>;
  readonly endpoints: Pick<Endpoints, 'list' | 'watch'> & { readonly losses: Pick<Losses, 'list'> };
  readonly naming: Pick<Pods, 'describe'>;
  /** Monotonic milliseconds. */
  readonly now: () => number;
  readonly log: Log;
}

/** What this run has seen of a Pod. */
interface History {
  readonly seenMs: number;
  /** The Pod has appeared while new pods were expected, and no pod has got an endpoint since. */
  isNew: boolean;
  /** When the Pod's endpoint was last created or removed. */
  endpointMs?: number;
}

interface LocalPod {
  /** "NAMESPACE/NAME". */
  readonly key: string;
  readonly pod: Pod;
  readonly history: History;
}

export class LocalPods {
  readonly close: Unwatch;
  readonly #parts: LocalPodsParts;
  /** By the Pod's ID. */
  readonly #local = new Map<string, LocalPod>();
  /** By the Pod's ID. An endpoint may precede its Pod. */
  readonly #histories = new Map<string, History>();
  readonly #log: FindingLog;
  #isExpected = false;

  constructor(parts: LocalPodsParts) {
    const { pods, endpoints } = parts;
    this.#parts = parts;
    this.#log = new FindingLog(parts.log);
    for (const [key, pod] of pods.objects) this.#add(key, pod);
    this.close = unwatchAll(
      pods.changed.watch((changes) => {
        for (const { key, before, after } of changes) {
          if (before) this.#local.delete(before.id);
          this.#add(key, after);
        }
      }),
      endpoints.watch(({ before, after }) => this.#handleEndpoint(before, after)),
    );
  }

  /** Call once a second, with whether the runtime should give new pods to overlayd. */
  setExpected(isExpected: boolean): void {
    const { now, pods } = this.#parts;
    // A Pod that appears in the first list, or after an interruption of the watch, may be old.
    this.#isExpected = isExpected && pods.isSynced && pods.problem === undefined;
    if (!isExpected) this.#forgetNewPods();
    for (const [id, { endpointMs = -Infinity }] of this.#histories)
      if (!this.#local.has(id) && now() - endpointMs > STATUS_LAG_MS) this.#histories.delete(id);
  }

  /** A new Pod that the runtime has given to another pod network. */
  bypassing(): string | undefined {
    return [...this.#local.values()].find(hasBypassed)?.key;
  }

  findings(): Finding[] {
    const { pods, endpoints, naming, now } = this.#parts;
    if (pods.problem !== undefined) return [];
    const attached = new Set(endpoints.list().flatMap((endpoint) => podIdOf(endpoint) ?? []));
    // The doctor names these containers already, with the cause.
    const lost = new Set(endpoints.losses.list().map(({ container }) => container));
    const unattached = [...this.#local.values()].filter(
      ({ key, pod, history: { endpointMs = -Infinity } }) =>
        !attached.has(pod.id) &&
        !lost.has(naming.describe(referenceOf(key, pod)).name) &&
        now() - endpointMs > STATUS_LAG_MS,
    );
    const waiting = unattached.find(
      ({ pod, history }) => !pod.hasSandbox && now() - history.seenMs > SANDBOX_MS,
    );
    const isUnproven = this.#isExpected && attached.size === 0;
    return [
      ...limited([...this.#local.values()].flatMap(ignoredLabels)),
      ...limited(unattached.filter(({ pod }) => pod.hasSandbox).map(strayFinding)),
      ...(waiting !== undefined && isUnproven ? [waitingFinding(waiting)] : []),
    ];
  }

  #add(key: string, pod: Pod | null | undefined): void {
    if (pod?.node !== this.#parts.self) return;
    this.#local.set(pod.id, { key, pod, history: this.#historyOf(pod.id) });
    this.#log.add(ignoredLabels({ key, pod }));
  }

  #historyOf(id: string): History {
    const { endpoints, now } = this.#parts;
    // The mirror of a static pod may appear long after its endpoint.
    const isAttached = (): boolean => endpoints.list().some((endpoint) => podIdOf(endpoint) === id);
    return this.#histories.getOrInsertComputed(id, () => ({
      seenMs: now(),
      isNew: this.#isExpected && !isAttached(),
    }));
  }

  #handleEndpoint(before: Endpoint | undefined, after: Endpoint | undefined): void {
    const id = podIdOf(after ?? before);
    if (id === undefined || (before !== undefined && after !== undefined)) return;
    Object.assign(this.#historyOf(id), { isNew: false, endpointMs: this.#parts.now() });
    if (after !== undefined) this.#forgetNewPods();
  }

  #forgetNewPods(): void {
    for (const history of this.#histories.values()) history.isNew = false;
  }
}

/** The author of one Pod must not be able to take a Node out of service. */
function hasBypassed({ pod, history }: LocalPod): boolean {
  return history.isNew && pod.hasSandbox && !pod.mayChooseNetwork;
}

function podIdOf(endpoint: Endpoint | undefined): string | undefined {
  return endpoint?.policy?.names.pod?.[0];
}

function referenceOf(key: string, { namespace, id }: Pod): PodReference {
  return { namespace, name: key.slice(namespace.length + 1), uid: id };
}

function ignoredLabels({ key, pod: { ignoredKeys = [] } }: Pick<LocalPod, 'key' | 'pod'>): Finding[] {
  const fix = 'Remove them, and use a NetworkPolicy or a Service instead.';
  return ignoredKeysFinding(ignoredKeys, `overlayd ignores these labels or annotations of pod ${key}`, fix);
}

function strayFinding(local: LocalPod): Finding {
  const { key, pod } = local;
  const { namespace, name } = referenceOf(key, pod);
  return {
    check: 'kubernetes',
    severity: pod.mayChooseNetwork ? 'warn' : 'error',
    what: `pod ${key} runs without an endpoint of overlayd, so it is outside the pod network and its NetworkPolicies: ${causeOf(local)}`,
    cure: `Run "kubectl -n ${namespace} delete pod ${name}", so that its replacement gets an endpoint. If no controller owns the pod, you must create it again.`,
    possibleCauses: [CAUSE.noPodNetwork],
  };
}

function causeOf({ pod, history }: LocalPod): string {
  if (history.endpointMs !== undefined) return 'its endpoint was removed';
  if (pod.mayChooseNetwork) return 'its RuntimeClass or its Multus annotation may select another network';
  if (history.isNew) return 'the container runtime has given it to another pod network';
  return 'another pod network has started it, or this Node has lost its state';
}

function waitingFinding({ key, pod }: LocalPod): Finding {
  const { namespace, name } = referenceOf(key, pod);
  return {
    check: 'kubernetes',
    severity: 'warn',
    what: `pod ${key} has had no network for a minute, and no pod of this Node has an endpoint, so the container runtime may not find overlayd's CNI plugin`,
    cure: `Check whether "kubectl -n ${namespace} describe pod ${name}" shows "failed to find plugin". ${CHECK_DIRECTORIES}`,
  };
}
