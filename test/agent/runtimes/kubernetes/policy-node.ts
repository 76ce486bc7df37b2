/**
 * The features for NetworkPolicy and Service aliases, between an API server and a fake store of endpoints.
 */
import { z } from 'zod';
import type { Endpoint, EndpointUpdate } from '../../../../agent/overlay/endpoints/endpoint.ts';
import type { NetworkDefinition } from '../../../../agent/overlay/networks/interface.ts';
import type { SetDefinition } from '../../../../agent/overlay/policy/interface.ts';
import { Signal } from '../../../../agent/platform/base/signal.ts';
import type { Attachment } from '../../../../agent/runtimes/attachments/schemas.ts';
import { ClusterObjects } from '../../../../agent/runtimes/kubernetes/policy/cluster-objects.ts';
import { PodPolicies } from '../../../../agent/runtimes/kubernetes/policy/feature.ts';
import { ServiceAliases } from '../../../../agent/runtimes/kubernetes/service-aliases.ts';
import type { CompiledRules, EndpointPolicy } from '../../../../proto/policy/declared.ts';
import { recordingLog } from '../../recording-log.ts';
import type { TestPod } from './policy-objects.ts';

import type { KubernetesClient } from '../../../../agent/runtimes/kubernetes/api/client.ts';
import { uidOf } from './policy-objects.ts';

/** One node. `start` begins a new run of its daemon, which keeps the endpoints and the sets. */
export class PolicyNode {
  readonly endpoints = new Map<string, Endpoint>();
  readonly sets = new Map<string, SetDefinition>();
  readonly aliases = new Map<string, string[]>();
  isDiskFull = false;
  /** The changes of endpoints and sets, and the refused ones. */
  writes = 0;
  objects!: ClusterObjects;
  pods!: PodPolicies;
  api!: KubernetesClient;
  /** The first rules that each pod got, by its name. */
  readonly firstRules = new Map<string, CompiledRules>();
  readonly #connect: () => KubernetesClient;
  #stop = async (): Promise<void> => {};

  constructor(connect: () => KubernetesClient) {
    this.#connect = connect;
  }

  stop(): Promise<void> {
    return this.#stop();
  }

  async start(waitMs: number): Promise<void> {
    await this.#stop();
    const { log } = recordingLog();
    const api = (this.api = this.#connect());
    const endpoints = {
      get: (id: string) => this.endpoints.get(id),
      list: () => [...this.endpoints.values()],
      watch: () => () => undefined,
      update: async (id: string, update: EndpointUpdate) => {
        this.writes++;
        if (this.isDiskFull) throw new Error('no space left');
        this.endpoints.set(id, { ...this.endpoints.get(id)!, ...update });
        const compiled = update.policy?.compiled;
        if (compiled !== undefined && !this.firstRules.has(id)) this.firstRules.set(id, compiled);
      },
    };
    const find = (): NetworkDefinition => ({ subnet: '10.244.0.0/16' }) as NetworkDefinition;
    const policy = {
      defineSet: (key: string, definition: SetDefinition | undefined) => {
        this.writes++;
        if (definition === undefined) this.sets.delete(key);
        else this.sets.set(key, definition);
      },
      definedSets: () => [...this.sets.keys()],
      applied: async () => {},
    };
    const attachments = {
      list: () => [...this.aliases].map(([id, aliases]) => ({ id, aliases }) as Attachment),
      report: async (id: string, { aliases = [] }: { aliases?: string[] | undefined }) => {
        this.aliases.set(id, aliases);
        return { id } as Attachment;
      },
    };
    const nodes = api.watch({
      apiVersion: 'v1',
      plural: 'nodes',
      schema: z.object({ addresses: z.array(z.string()) }),
    });
    const objects = (this.objects = new ClusterObjects(api, nodes));
    const networks = { find, changed: new Signal() };
    const pods = (this.pods = new PodPolicies({
      network: 'pods',
      objects,
      endpoints,
      networks,
      policy,
      waitMs,
      log,
    }));
    const aliases = new ServiceAliases({
      slices: objects.collections.endpointslices,
      endpoints,
      attachments,
      log,
    });
    this.#stop = async () => void (await Promise.all([pods.close(), aliases.close(), api.close()]));
  }

  /** Does what CNI ADD does. */
  add(pod: TestPod, uid = uidOf(pod)): Promise<void> {
    const { name, policy } = this.pods.describe({ ...pod, uid });
    const named = { ...policy, names: { ...policy.names, container: name } };
    this.endpoints.set(pod.name, {
      id: pod.name,
      ips: pod.ips,
      sinceMs: 0,
      policy: named,
    } as unknown as Endpoint);
    return this.pods.whenPoliced(pod.name);
  }

  policyOf(pod: TestPod): EndpointPolicy {
    return this.endpoints.get(pod.name)!.policy!;
  }

  podsInSets(): string {
    return [...this.sets.values()].flatMap(({ pods = [] }) => pods).join(' ');
  }

  findings(): string[] {
    return this.pods.findings().map(({ severity, what }) => `${severity}: ${what}`);
  }
}
