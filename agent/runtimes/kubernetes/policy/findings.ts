/** The doctor's findings about NetworkPolicy. */
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { ClusterIndex } from './cluster-index.ts';
import type { Backend, ClusterState } from './cluster-index.ts';
import { nameOf } from './network-policy.ts';
import type { NetworkPolicy, NetworkPolicyRule } from './network-policy.ts';
import { covers } from './rule-rows.ts';

const check = 'kubernetes-policy';

export function pendingPod(name: string, reason: string): Finding {
  return {
    check,
    severity: 'error',
    what: `pod ${name} can neither send nor receive, because ${reason}`,
    cure: 'Check that this node reaches the API server with the rights of the manifest, and that "kubectl get pods -A" lists the pod.',
  };
}

export function closedPod(name: string, reason: string): Finding {
  return {
    ...pendingPod(name, reason),
    cure: 'Each pair of a peer and a port is one rule. Join ports into ranges with "endPort", or select the peers by a common label.',
  };
}

export function omittedRows(name: string, count: number): Finding {
  return {
    check,
    severity: 'warn',
    what: `pod ${name} cannot reach ${count} of the NodePorts, Service ports and named ports that its egress rules allow, because they need too many rules`,
    cure: 'Narrow the egress rules of its NetworkPolicies to the peers that the pod needs.',
  };
}

/**
 * Finds the Services that bypass a pod's ingress rules. kube-proxy gives the clients of a NodePort or an
 * external IP the address of the node through which they enter, and a pod accepts everything from its own
 * node. `names` has the local pods by their IDs.
 */
export function bypassedPods(state: ClusterState, names: ReadonlyMap<string, string>): Finding[] {
  const index = new ClusterIndex(state);
  return state.pods.flatMap((pod) => {
    const policies = names.has(pod.id)
      ? index.policiesOf(pod).filter(({ rules }) => rules.in !== undefined)
      : [];
    if (policies.length === 0) return [];
    const ingress = policies.flatMap(({ rules }) => rules.in!);
    const services = (index.backends.ofPod.get(pod) ?? [])
      .filter(
        ({ frontend: { service, nodePort } }) =>
          !service.isLocal && (nodePort !== undefined || service.externalIps.length > 0),
      )
      .filter((backend) => !isOpenToAll(ingress, backend))
      .map(({ frontend }) => nameOf(frontend.service));
    return [...new Set(services)].map((service): Finding => ({
      check,
      severity: 'warn',
      what: `any client can reach pod ${names.get(pod.id)!} through Service ${service} on this node, whatever its ingress rules say, because kube-proxy gives the client the node's address`,
      cure: 'Set "externalTrafficPolicy: Local" in the Service, or remove its NodePorts and external IPs.',
    }));
  });
}

/**
 * Whether the rules allow the port to every client. Clients can only use the address families of the Service.
 */
function isOpenToAll(ingress: readonly NetworkPolicyRule[], backend: Backend): boolean {
  const blocks = ingress
    .filter(({ ports }) => ports.length === 0 || ports.some((each) => covers(each, backend)))
    .flatMap((rule) => rule.blocks);
  return backend.frontend.service.clusterIps.every(({ ip }) =>
    blocks.some(
      ({ cidr, except }) => cidr === (ip.includes(':') ? '::/0' : '0.0.0.0/0') && except.length === 0,
    ),
  );
}

export function unreadablePolicies(policies: readonly NetworkPolicy[]): Finding[] {
  return policies.flatMap((policy) =>
    policy.unreadable.map((part) => ({
      check,
      severity: 'error',
      what: `overlayd cannot read the ${part} of NetworkPolicy ${nameOf(policy)}, which therefore ${part === 'spec' ? 'isolates all pods of its namespace' : 'allows nothing'}`,
      cure: 'Write its addresses in canonical form and remove fields that this version of overlayd does not know, or upgrade overlayd.',
    })),
  );
}
