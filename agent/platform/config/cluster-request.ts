import type { ClusterRequest } from '../store/cluster-file.ts';
import type { RunConfig } from './run-config.ts';

/** The request from the options `init` and `join`. */
export function requestOf(
  config: Pick<RunConfig, 'token' | 'isInit' | 'isEncryptedByDefault'>,
): Exclude<ClusterRequest, { type: 'forget' }> | undefined {
  if (config.token !== undefined) return { type: 'join', token: config.token };
  return config.isInit ? { type: 'init', encrypted: config.isEncryptedByDefault } : undefined;
}
