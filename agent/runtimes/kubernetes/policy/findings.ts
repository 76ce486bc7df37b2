/** The doctor's findings about NetworkPolicy. */
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { nameOf } from './network-policy.ts';
import type { NetworkPolicy } from './network-policy.ts';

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
