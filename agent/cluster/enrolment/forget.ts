/**
 * `overlayd leave --forget`: deletes the membership, keys and identity of this host. Networks and containers
 * stay.
 *
 * The identity is deleted too, because the cluster would hand its gossip keys to any machine that has it. The
 * host stays closed.
 */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { ClusterFile } from '../../platform/store/cluster-file.ts';
import { stateDirectoryError, syncDirectory } from '../../platform/store/disk.ts';
import { CLUSTER_RING_FILE } from '../keyring/cluster-ring-file.ts';

const FILES = [
  'identity',
  'identities.json',
  'revocations.json',
  'keyring.json',
  CLUSTER_RING_FILE.name,
  'roster.json',
  'underlay.json',
  'address.json',
];

/** Ends a run of the daemon so that the next one starts without the membership. It is not a failure. */
export class RestartRequest extends Error {}

/**
 * Call only while no daemon uses these files. The next start completes an interrupted call, and joins with
 * `token`. Throws OverlaydError.
 */
export function forgetCluster(stateDir: string, token?: string, returnsTo?: string): void {
  const file = new ClusterFile(stateDir);
  file.write({ request: { type: 'forget', token }, returnsTo });
  // Network policy and isolation tell the cluster's hosts from other machines by the list of peers.
  const names = returnsTo === undefined ? [...FILES, 'peers.json'] : FILES;
  try {
    for (const name of names) rmSync(join(stateDir, name), { force: true });
    syncDirectory(stateDir);
  } catch (cause) {
    throw stateDirectoryError(`state in ${stateDir}`, cause);
  }
  file.setRequest(token === undefined ? undefined : { type: 'join', token });
}
