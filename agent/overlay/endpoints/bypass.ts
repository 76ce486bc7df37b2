/**
 * Reports a container whose traffic avoids its rules or its egress host, because the container is also on
 * another network. The callers have different evidence: the networks that a runtime lists, the interfaces in
 * a namespace, or its routes.
 */
import type { Finding } from '../../platform/base/findings/finding.ts';

export interface RuleBypass {
  readonly container: string;
  /** The network that has the rules, if the finding is about only one. */
  readonly network?: string;
  /** The networks or interfaces to which the rules do not apply. */
  readonly paths: readonly string[];
  /** An outbound list is enforced, and one of the paths has outbound access. */
  readonly opensEgress: boolean;
  /** The steps that together make the rules apply to the paths, as clauses. */
  readonly alternative?: readonly string[];
}

export interface EgressBypass {
  readonly container: string;
  /** The network that names the egress host. */
  readonly network: string;
  readonly destination: string;
  /** The source address of the container's route to the destination. */
  readonly source: string;
  readonly device?: string;
  /** The destination follows the default route, and the runtime is Docker, where a priority chooses that. */
  readonly wouldPriorityHelp?: boolean;
}

type BypassFinding = Finding & { readonly cure: string };

export function ruleBypassFinding(bypass: RuleBypass): BypassFinding {
  const { container, network, paths, opensEgress, alternative = [] } = bypass;
  const rules = network === undefined ? 'rules' : `rules on network "${network}"`;

  return {
    check: 'policy',
    severity: opensEgress ? 'error' : 'warn',
    what: `container "${container}" has ${rules}, but they do not apply to its traffic on ${paths.join(' and ')}`,
    cure: fixOf(paths.length, alternative),
  };
}

export function egressBypassFinding(bypass: EgressBypass): BypassFinding {
  const { container, network, destination, source, device, wouldPriorityHelp = false } = bypass;
  const path = device === undefined ? `the address ${source}` : `${device} (${source})`;
  const fixes = [fixOf(1, ['use an internal network in its place'])];
  if (wouldPriorityHelp)
    fixes.push(
      `On Docker 28 or newer, you can instead give "${network}" the default route: set "gw_priority: 1" in Compose, or run "docker network disconnect ${network} ${container} && docker network connect --gw-priority 1 ${network} ${container}".`,
    );

  return {
    check: 'egress-hosts',
    severity: 'error',
    what: `container "${container}" bypasses the egress host of network "${network}": its route to ${destination} uses ${path}, which is on another network`,
    cure: fixes.join(' '),
  };
}

function fixOf(networkCount: number, alternative: readonly string[]): string {
  const networks = networkCount === 1 ? 'that other network' : 'those other networks';
  const disconnect = `Disconnect the container from ${networks}.`;

  return alternative.length === 0 ? disconnect : `${disconnect} Or ${alternative.join(', and ')}.`;
}
