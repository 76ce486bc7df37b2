/** The line about the cluster in `overlayd status` and in the start-up report. */
import type { ClusterInfo } from './schemas.ts';

export function clusterText({
  access,
  id,
  members,
  ephemeral,
  encryptedByDefault,
  joining,
}: ClusterInfo): string {
  if (access === 'open') return 'OPEN';
  if (access === 'keyring') return 'hosts need the keyring';
  if (id === undefined) return `closed, not admitted${joining === undefined ? '' : `: ${joining.error}`}`;
  const networks = encryptedByDefault === true ? ', new networks are encrypted' : '';
  return `${id}, closed, ${members} ${members === 1 ? 'host' : 'hosts'}${networks}${ephemeral === true ? ', this host is ephemeral' : ''}`;
}
