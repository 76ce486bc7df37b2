/**
 * Sets and clears the Node condition `NetworkUnavailable`. While it is true, Kubernetes taints the Node,
 * which then gets no new pods and keeps its running ones.
 *
 * Each daemon reports its own Node, and replaces what an earlier pod network has left. A daemon that stops
 * writes nothing, so a restart changes no condition. The keeper reports a daemon that stays away.
 */
import { Backoff } from '../../../proto/backoff.ts';
import { CAUSE } from '../../platform/base/causes.ts';
import { wallMs } from '../../platform/base/clock.ts';
import { findingOf } from '../../platform/base/finding.ts';
import type { Finding } from '../../platform/base/finding.ts';
import { LastFailure } from '../../platform/base/last-failure.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Collection, KubernetesApi } from './api/interface.ts';
import { NETWORK_UNAVAILABLE, NODES } from './nodes.ts';
import type { KubernetesNode } from './nodes.ts';
import type { Situation } from './situation.ts';

/** A shorter outage may be part of a start. */
const OUTAGE_MS = 10_000;
/** The kubelet restarts a crashed daemon within this time, unless it keeps crashing. */
const DOWN_MS = 60_000;
const MESSAGE_MAX = 1_000;
const UP = { status: 'False', reason: 'OverlaydIsUp', message: 'overlayd provides the pod network.' };

/** Why new pods would have no network. */
export interface Outage {
  readonly reason:
    | 'OverlaydStartFailed'
    | 'OverlaydIsDown'
    | 'NotAdmitted'
    | 'NoPodNetwork'
    | 'NoRouteToPods'
    | 'NoPodAddress'
    | 'NoNetworkPolicies';
  readonly what: string;
  readonly cure?: string | undefined;
}

type StatusApi = Pick<KubernetesApi, 'patchStatus'>;

/** Returns the condition to write, or undefined if the Node has it. */
function changeOf({ condition }: KubernetesNode, outage: Outage | undefined): object | undefined {
  const message = [outage?.what, outage?.cure ?? []].flat().join('. ').slice(0, MESSAGE_MAX);
  const next = outage === undefined ? UP : { status: 'True', reason: outage.reason, message };
  const isSameStatus = condition?.status === next.status;
  if (isSameStatus && condition.reason === next.reason && condition.message === next.message)
    return undefined;
  const time = new Date(wallMs()).toISOString().replace(/\.\d+Z$/, 'Z');
  return {
    type: NETWORK_UNAVAILABLE,
    ...next,
    lastHeartbeatTime: time,
    ...(!isSameStatus && { lastTransitionTime: time }),
  };
}

/** Throws KubernetesError. */
async function setCondition(
  api: StatusApi,
  name: string,
  node: KubernetesNode,
  outage: Outage | undefined,
): Promise<void> {
  const change = changeOf(node, outage);
  if (change !== undefined) await api.patchStatus(NODES, name, { conditions: [change] });
}

const isWorking = ({ isReady, condition }: KubernetesNode): boolean =>
  isReady && condition?.status !== 'True';

export interface OwnConditionParts {
  readonly self: string;
  readonly api: StatusApi;
  readonly nodes: Pick<Collection<KubernetesNode>, 'objects' | 'problem'>;
  /** Whether this host reaches no other member. */
  readonly isAlone: () => boolean;
  readonly log: Log;
}

export class OwnCondition {
  readonly #failure: LastFailure;
  readonly #parts: OwnConditionParts;
  /** Another program may keep writing the same condition. */
  readonly #writes = new Backoff(1_000, 30_000);
  #outageSinceMs: number | undefined;

  constructor(parts: OwnConditionParts) {
    this.#parts = parts;
    this.#failure = new LastFailure(
      parts.log,
      `cannot set the Node condition ${NETWORK_UNAVAILABLE}; retrying`,
    );
  }

  /** Call once a second. Never rejects. Steps must not overlap. */
  async step(now: number, outage: Outage | undefined): Promise<void> {
    const { self, api, nodes, log } = this.#parts;
    if ((outage === undefined) !== (this.#outageSinceMs === undefined)) this.#writes.reset();
    this.#outageSinceMs = outage && (this.#outageSinceMs ?? now);
    const node = nodes.objects.get(self);
    if (node === undefined || nodes.problem !== undefined || changeOf(node, outage) === undefined)
      return this.#failure.clear();
    const mustWait = outage === undefined ? this.#isCutOff(node) : now - this.#outageSinceMs! < OUTAGE_MS;
    if (mustWait || !this.#writes.take(now)) return;
    try {
      await setCondition(api, self, node, outage);
      this.#failure.clear();
      if (outage !== undefined) log.warn({}, `this Node gets no new pods: ${outage.what}`);
      else if (node.condition?.status === 'True') log.info({}, 'this Node gets new pods again');
    } catch (error) {
      this.#failure.record(error as Error);
    }
  }

  findings(): Finding[] {
    const { self, nodes } = this.#parts;
    const node = nodes.objects.get(self);
    const { error } = this.#failure;
    if (error !== undefined) {
      const isSet = node?.condition?.status === 'True';
      const effect = isSet ? 'gets no new pods, and cannot clear' : 'cannot set';
      const what = `this Node ${effect} its condition ${NETWORK_UNAVAILABLE}: ${error.message}`;
      return [{ ...findingOf('kubernetes', error), severity: isSet ? 'error' : 'warn', what }];
    }
    if (node === undefined || !this.#isCutOff(node)) return [];
    const what = 'this Node gets no new pods, because it reaches no other Node';
    return [
      {
        check: 'kubernetes',
        severity: 'error',
        what,
        cure: 'Check that overlayd runs on the other Nodes, and that the gossip port is open between them.',
        possibleCauses: [CAUSE.alone],
      },
    ];
  }

  /** A Node that reaches none of several working Nodes accepts the keeper's report. */
  #isCutOff({ condition }: KubernetesNode): boolean {
    const { nodes, isAlone } = this.#parts;
    return (
      condition?.reason === 'OverlaydIsDown' &&
      isAlone() &&
      [...nodes.objects.values()].filter(isWorking).length > 1
    );
  }
}

/**
 * The keeper's part. It reports each absence once, so that a daemon that runs after all has the last word.
 */
export class AbsentDaemons {
  readonly #api: StatusApi;
  readonly #self: string;
  #reported = new Set<string>();

  constructor(api: StatusApi, self: string) {
    this.#api = api;
    this.#self = self;
  }

  /** Throws KubernetesError. */
  async report({ nodes, members, hasLasted }: Omit<Situation, 'secret'>): Promise<void> {
    const isDown = (name: string): boolean => members.get(name)?.addr === undefined;
    const all = [...nodes.objects].filter(([name]) => members.has(name));
    this.#reported = new Set(all.flatMap(([name]) => (isDown(name) && this.#reported.has(name) ? name : [])));
    const working = all.filter(([, node]) => isWorking(node));
    // A keeper that misses most of the working Nodes is probably cut off itself.
    if (2 * working.filter(([name]) => isDown(name)).length > working.length) return;
    // A daemon of 0.3.0 sets no condition, and would not clear this one.
    const absent = all.filter(([name, { condition }]) => isDown(name) && condition?.reason === UP.reason);
    for (const [name, node] of absent.filter(([each]) => hasLasted(`absent ${each}`, DOWN_MS))) {
      if (this.#reported.has(name)) continue;
      await setCondition(this.#api, name, node, {
        reason: 'OverlaydIsDown',
        what: `Node "${this.#self}" has not reached overlayd on this Node for a minute`,
        cure: 'Check the overlayd pod of this Node, and that its gossip port is open.',
      });
      this.#reported.add(name);
    }
  }
}
