/**
 * Enforces NetworkPolicy on this node's pods: compiles it after changes, and stores the rules with the pods'
 * endpoints.
 *
 * A pod's endpoint is created as pending, and gets its first rules when the API server has confirmed their
 * sources (pod-check.ts). Only other rules replace them. They therefore stay as they are while the API server
 * is down, also across a restart, and for a pod that was deleted but still runs.
 */
import { isDeepStrictEqual } from 'node:util';
import { setsOf } from '../../../../proto/policy/compile.ts';
import type { EndpointPolicy } from '../../../../proto/policy/declared.ts';
import { everySeconds } from '../../../platform/base/beat.ts';
import { monotonicMs, wallMs } from '../../../platform/base/clock.ts';
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import type { Log } from '../../../platform/base/log.ts';
import { CoalescedTask } from '../../../platform/base/serial-queue.ts';
import { Signal, unwatchAll } from '../../../platform/base/signal.ts';
import type { Unwatch } from '../../../platform/base/signal.ts';
import type { Feature } from '../../../platform/feature/feature.ts';
import type { Endpoint, EndpointSource } from '../../../overlay/endpoints/endpoint.ts';
import type { Networks } from '../../../overlay/networks/interface.ts';
import type { PolicyEnforcer } from '../../../overlay/policy/interface.ts';
import type { PodReference, Pods } from '../../cni/pods.ts';
import type { ClusterObjects } from './cluster-objects.ts';
import { NAMES_SHOWN, POD_ROWS_MAX, compile } from './compiler.ts';
import type { PodResult } from './compiler.ts';
import { closedPod, omittedRows, pendingPod, unreadablePolicies } from './findings.ts';
import { namespaceId, podId } from './objects.ts';
import { PodCheck, UNKNOWN_POD } from './pod-check.ts';
import type { CheckedPod } from './pod-check.ts';
import { SET_KEY_PREFIX } from './rule-rows.ts';
import type { SetContent } from './rule-rows.ts';

export interface PodPoliciesOptions {
  /** The name of the pod network. */
  readonly network: string;
  readonly objects: ClusterObjects;
  readonly endpoints: Pick<EndpointSource, 'get' | 'list' | 'update'>;
  readonly networks: Pick<Networks, 'find' | 'changed'>;
  readonly policy: Pick<PolicyEnforcer, 'defineSet' | 'definedSets' | 'applied'>;
  /** How long CNI ADD waits for a pod's rules. The doctor reports a pod that is pending for longer. */
  readonly waitMs?: number;
  readonly log: Log;
}

const WAIT_MS = 5_000;
const BATCH_MIN_MS = 20;
const BATCH_MAX_MS = 2_000;
/**
 * A batch lasts this many times as long as the last compilation, which bounds the share of the main thread in
 * a busy cluster.
 */
const BATCH_FACTOR = 20;
const DNS_NAME_MAX_CHARS = 253;

export class PodPolicies implements Feature, Pods {
  readonly network: string;
  readonly #options: PodPoliciesOptions;
  readonly #waitMs: number;
  readonly #task = new CoalescedTask(() => this.#sync());
  readonly #synced = new Signal();
  readonly #unwatch: Unwatch;
  #results: ReadonlyMap<string, PodResult> = new Map();
  /** The sets that this run has defined. */
  readonly #sets = new Map<string, SetContent>();
  #batchMs = BATCH_MIN_MS;
  #hasFailed = false;
  /** The checks of the endpoints that have no rules, by the endpoint's ID. */
  readonly #checks = new Map<string, PodCheck>();

  constructor(options: PodPoliciesOptions) {
    this.#options = options;
    this.network = options.network;
    this.#waitMs = options.waitMs ?? WAIT_MS;
    const schedule = (): void => this.#task.schedule(this.#batchMs);
    this.#unwatch = unwatchAll(
      options.objects.changed.watch(schedule),
      options.networks.changed.watch(schedule),
      everySeconds(1, () => {
        if (this.#hasFailed) schedule();
        if (this.#checks.size > 0) this.#pollChecks();
      }),
    );
    schedule();
  }

  describe({ namespace, name, uid }: PodReference): ReturnType<Pods['describe']> {
    const suffix = dnsSuffixOf(namespace);
    return {
      name: name.slice(0, DNS_NAME_MAX_CHARS - suffix.length).replace(/[.-]+$/, '') + suffix,
      policy: { names: { pod: [podId(namespace, uid), namespaceId(namespace)] }, pending: UNKNOWN_POD },
    };
  }

  whenPoliced(endpointId: string): Promise<void> {
    const { endpoints, policy } = this.#options;
    return new Promise((resolve) => {
      const finish = (): void => {
        clearTimeout(timer);
        unwatch();
        resolve();
      };
      const timer = setTimeout(finish, this.#waitMs);
      const unwatch = this.#synced.watch(() => {
        const endpoint = endpoints.get(endpointId);
        const isOverLimit = 'neededRows' in (this.#results.get(idOf(endpoint) ?? '') ?? {});
        if (endpoint?.policy?.pending === undefined || isOverLimit) void policy.applied().then(finish);
      });
      // A repeated ADD may reuse the ID, and an earlier confirmation says nothing about the present.
      this.#endCheck(endpointId);
      this.#pollChecks();
      this.#task.schedule(this.#batchMs);
    });
  }

  findings(): Finding[] {
    const state = this.#options.objects.state([]);
    const ofPods = this.#localPods().flatMap((endpoint) => {
      const { pending } = endpoint.policy!;
      const result = this.#results.get(idOf(endpoint)!);
      const name = podNameOf(endpoint);
      if (result !== undefined && 'neededRows' in result) return closedPod(name, tooMany(result));
      if (result !== undefined && result.omittedRows > 0) return omittedRows(name, result.omittedRows);
      const isLate = pending !== undefined && wallMs() - endpoint.sinceMs >= this.#waitMs;
      return isLate ? pendingPod(name, pending) : [];
    });
    return [...limited(ofPods), ...limited(unreadablePolicies(state.policies))];
  }

  close(): Promise<void> {
    this.#unwatch();
    for (const id of this.#checks.keys()) this.#endCheck(id);
    return this.#task.close();
  }

  #localPods(): Endpoint[] {
    return this.#options.endpoints.list().filter((endpoint) => idOf(endpoint) !== undefined);
  }

  #pollChecks(): void {
    const waiting = this.#localPods().filter(({ policy }) => policy!.compiled === undefined);
    for (const id of this.#checks.keys()) if (!waiting.some((each) => each.id === id)) this.#endCheck(id);
    for (const endpoint of waiting) {
      const create = (): PodCheck =>
        new PodCheck(this.#options.objects, checkedPodOf(endpoint), () => this.#task.start());
      this.#checks.getOrInsertComputed(endpoint.id, create).poll(monotonicMs());
    }
  }

  #endCheck(endpointId: string): void {
    this.#checks.get(endpointId)?.close();
    this.#checks.delete(endpointId);
  }

  async #sync(): Promise<void> {
    try {
      const startMs = monotonicMs();
      const updates = this.#compileAndUpdate();
      const tookMs = monotonicMs() - startMs;
      this.#batchMs = Math.min(BATCH_MAX_MS, Math.max(BATCH_MIN_MS, BATCH_FACTOR * tookMs));
      await Promise.all(updates);
      this.#removeUnusedSets();
      this.#hasFailed = false;
    } catch (err) {
      if (!this.#hasFailed)
        this.#options.log.error({ err }, 'cannot apply NetworkPolicy to the pods; retrying');
      this.#hasFailed = true;
    }
    this.#synced.emit();
  }

  /** Sets come before the rules that name them, so that no running connection meets an empty set. */
  #compileAndUpdate(): Promise<void>[] {
    const { objects, networks, network } = this.#options;
    this.#pollChecks();
    const pods = this.#localPods();
    const missing = objects.missingKinds();
    const found = networks.find(network);
    if (missing.length > 0 || found === undefined) {
      const reason =
        missing.length > 0
          ? `the API server has not listed the ${listed(missing)}`
          : `network "${network}" does not exist`;
      return pods.map((endpoint) => this.#update(endpoint, reason));
    }
    const subnets = [found.subnet, found.subnet6].filter((subnet) => subnet !== undefined);
    const obstacleOf = ({ id }: Endpoint): string | undefined => this.#checks.get(id)?.obstacle;
    const ids = new Set(pods.filter((each) => obstacleOf(each) === undefined).map((each) => idOf(each)!));
    const { pods: results, sets } = compile(objects.state(subnets), ids);
    for (const [key, content] of sets) this.#defineSet(key, content);
    this.#results = results;
    return pods.map((endpoint) =>
      this.#update(endpoint, obstacleOf(endpoint) ?? results.get(idOf(endpoint)!) ?? UNKNOWN_POD),
    );
  }

  /** A text says why there is no result. */
  async #update({ id, policy: before }: Endpoint, result: PodResult | string): Promise<void> {
    const { names, compiled, pending } = before!;
    let policy: EndpointPolicy;
    if (typeof result === 'string') policy = compiled ? { names, compiled } : { names, pending: result };
    else if ('rules' in result) policy = { names, compiled: result.rules };
    else policy = { names, pending: tooMany(result) };
    if (policy.pending === pending && isDeepStrictEqual(policy.compiled, compiled)) return;
    await this.#options.endpoints.update(id, { policy });
  }

  #defineSet(key: string, content: SetContent): void {
    if (isDeepStrictEqual(this.#sets.get(key), content)) return;
    this.#options.policy.defineSet(key, { network: this.network, ...content });
    this.#sets.set(key, content);
  }

  #removeUnusedSets(): void {
    const { policy } = this.#options;
    const unused = new Set(policy.definedSets().filter((key) => key.startsWith(SET_KEY_PREFIX)));
    for (const endpoint of this.#localPods())
      for (const key of setsOf(endpoint.policy!.compiled)) unused.delete(key);
    for (const key of unused) {
      policy.defineSet(key, undefined);
      this.#sets.delete(key);
    }
  }
}

/** Undefined for an endpoint that is not a pod's. */
function idOf(endpoint: Endpoint | undefined): string | undefined {
  return endpoint?.policy?.names.pod?.[0];
}

function dnsSuffixOf(namespace: string): string {
  return `.${namespace}.pod.cluster.local`;
}

/** Reverses `describe`. */
function checkedPodOf(endpoint: Endpoint): CheckedPod {
  const namespace = endpoint.policy!.names.pod![1]!.slice(namespaceId('').length);
  return {
    id: idOf(endpoint)!,
    namespace,
    name: podNameOf(endpoint).slice(0, -dnsSuffixOf(namespace).length),
  };
}

function podNameOf({ id, policy }: Endpoint): string {
  return policy?.names.container ?? id;
}

function tooMany({ neededRows, policies }: Extract<PodResult, { neededRows: number }>): string {
  return `its NetworkPolicies (${listed(policies, NAMES_SHOWN)}) need ${neededRows} rules, and the limit is ${POD_ROWS_MAX}`;
}
