/**
 * The warning that a cluster is open: without a required gossip key, nothing decides which machines may join.
 */
import type { Finding } from '../../platform/base/findings/finding.ts';
import { setting } from '../../platform/base/setting.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';

export type Admission = Pick<RunConfig, 'gossipEncryption' | 'gossipPort' | 'identitiesFile' | 'isOpen'>;

export function checkOpenCluster(config: Admission): Finding[] {
  const { gossipEncryption, gossipPort, identitiesFile, isOpen } = config;
  if (isOpen || gossipEncryption === 'required') return [];
  const [cause, fix] =
    gossipEncryption === 'off'
      ? [
          'this host has no keyring',
          `Close it with "overlayd init --adopt" (docs/reference/open-clusters.md), or give all hosts the same key file with ${setting('keyring')}.`,
        ]
      : [
          'gossip encryption is in transition and accepts gossip without a key',
          `When all hosts have the keyring, remove ${setting('gossip-encryption')}, and restart overlayd.`,
        ];
  // An identities file rejects the records of unlisted hosts, but membership messages are not signed.
  const effect =
    identitiesFile === undefined ? 'join and control the cluster' : 'read the gossip and disrupt the cluster';
  return [
    {
      check: 'open-cluster',
      severity: 'warn',
      what: `this cluster is open: ${cause}, so any machine that reaches port ${gossipPort} can ${effect}`,
      cure: `${fix} If the cluster is meant to be open, set ${setting('open', true)}.`,
    },
  ];
}

/** The same warning for the log and the start-up report. */
export function openClusterWarnings(config: Admission): string[] {
  return checkOpenCluster(config).map(({ what, cure }) => `${what}. ${cure}`);
}
