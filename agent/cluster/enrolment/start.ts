/**
 * Decides at the start of the daemon whether this host belongs to a closed cluster, or is to create or join
 * one.
 */
import { requestOf } from '../../platform/config/cluster-request.ts';
import type { RunConfig } from '../../platform/config/run-config.ts';
import { ClusterFile } from '../../platform/store/cluster-file.ts';
import type { ClusterRequest } from '../../platform/store/cluster-file.ts';
import { forgetCluster } from './forget.ts';
import { checkNoFormerPeers } from './refusals.ts';

export interface ClusterStart {
  /** For the gossip keys. Undefined: this host runs alone, or its cluster is open or uses a keyring. */
  readonly mode: 'closed' | 'adopting' | undefined;
  /** The request from the options `init` and `join`. A request in cluster.json takes precedence. */
  readonly configured: ClusterRequest | undefined;
}

/**
 * Call before the identity and the keys are read. `dropAddresses` deletes the ranges and the endpoints of an
 * ephemeral host that an operator has removed while it was up. Throws OverlaydError.
 */
export function prepareCluster(config: RunConfig, dropAddresses: () => void): ClusterStart {
  const content = new ClusterFile(config.stateDir).read();
  if (content?.request?.type === 'forget') {
    if (content.request.token !== undefined && content.returnsTo === undefined) dropAddresses();
    forgetCluster(config.stateDir, content.request.token, content.returnsTo);
    // This restart belongs to "leave --forget", which the options must not undo.
    return { mode: 'closed', configured: undefined };
  }
  const configured = requestOf(config);
  if (content !== undefined)
    return { mode: content.membership?.isAdopting === true ? 'adopting' : 'closed', configured };
  if (configured === undefined && !config.isKubernetes) return { mode: undefined, configured };
  checkNoFormerPeers(config.stateDir, configured?.type ?? 'join');
  return { mode: 'closed', configured };
}

/** Whether a daemon with this configuration would start closed. */
export function startsClosed(config: RunConfig): boolean {
  return requestOf(config) !== undefined || config.isKubernetes || new ClusterFile(config.stateDir).exists();
}
