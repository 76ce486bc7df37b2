/**
 * The Nodes of the Kubernetes cluster, reduced to the fields that overlayd reads, so that a heartbeat is no
 * change.
 */
import { z } from 'zod';
import type { Resource } from './api/interface.ts';

export const NETWORK_UNAVAILABLE = 'NetworkUnavailable';

const conditionSchema = z.object({
  type: z.string(),
  status: z.string(),
  reason: z.string().optional(),
  message: z.string().optional(),
});

const nodeSchema = z
  .object({
    spec: z.object({ podCIDR: z.string().optional(), podCIDRs: z.array(z.string()).optional() }).optional(),
    status: z
      .object({
        conditions: z.array(conditionSchema).optional(),
        addresses: z.array(z.object({ type: z.string(), address: z.string() })).optional(),
      })
      .optional(),
  })
  .transform(({ spec = {}, status: { conditions = [], addresses = [] } = {} }) => ({
    podCidrs: spec.podCIDRs ?? (spec.podCIDR ? [spec.podCIDR] : []),
    isReady: conditions.some(({ type, status }) => type === 'Ready' && status === 'True'),
    ...networkCondition(conditions),
    ...pluginState(conditions),
    /** The internal and external IP addresses. */
    addresses: addresses.flatMap(({ type, address }) => (type.endsWith('IP') ? address : [])),
  }));
export type KubernetesNode = z.infer<typeof nodeSchema>;

function networkCondition<T extends { readonly type: string }>(conditions: readonly T[]): { condition?: T } {
  const condition = conditions.find(({ type }) => type === NETWORK_UNAVAILABLE);
  return condition === undefined ? {} : { condition };
}

/** The kubelet's message repeats the runtime's condition `NetworkReady`. */
function pluginState(conditions: readonly z.infer<typeof conditionSchema>[]): { lacksNetworkPlugin?: true } {
  const ready = conditions.find(({ type }) => type === 'Ready');
  const isLacking = ready?.status === 'False' && ready.message?.includes('NetworkReady=false') === true;
  return isLacking ? { lacksNetworkPlugin: true } : {};
}

export const NODES: Resource<KubernetesNode> = { apiVersion: 'v1', plural: 'nodes', schema: nodeSchema };
