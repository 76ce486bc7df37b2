/** Reports a Node that has kept port 7946 from its earlier run (`firstGossipPort` in agent/run/pod.ts). */
import type { Finding } from '../../platform/base/findings/finding.ts';
import { DEFAULT_GOSSIP_PORT, NODE_GOSSIP_PORT } from '../../platform/config/defaults.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';

export function gossipPortFindings({ isGossipPortChosen, gossipPort }: RunConfig): Finding[] {
  if (isGossipPortChosen !== true || gossipPort !== DEFAULT_GOSSIP_PORT) return [];
  return [
    {
      check: 'kubernetes',
      severity: 'warn',
      what: `this Node has kept the gossip port ${DEFAULT_GOSSIP_PORT}, but new Nodes use ${NODE_GOSSIP_PORT}, and cannot join while a firewall blocks that port`,
      cure: `Set OVERLAYD_GOSSIP_PORT=${DEFAULT_GOSSIP_PORT} in the DaemonSet overlayd. If MetalLB needs that port, open TCP and UDP ${NODE_GOSSIP_PORT} on all Nodes, and set OVERLAYD_GOSSIP_PORT=${NODE_GOSSIP_PORT} instead.`,
    },
  ];
}
