/** The line about the cluster in `overlayd status` and in the start-up report. */
import { SOME_NETWORKS, inviteWith } from '../../platform/base/invite-advice.ts';
import type { ClusterInfo, Role } from './schemas.ts';
import { setAndRestart } from '../../platform/base/setting.ts';

/** Replaces the line about the gossip key on a host that runs alone. */
export const NO_GOSSIP = 'no key is needed, because this host neither sends nor answers gossip';

export function clusterText({
  access,
  id,
  members,
  ephemeral,
  encryptedByDefault,
  joining,
  role,
  allowedNetworks,
  workerName,
}: ClusterInfo): string {
  if (access === 'alone') return 'none, this host runs alone';
  if (access === 'open') return 'OPEN';
  if (access === 'keyring') return 'hosts need the keyring';
  if (id === undefined) return `closed, not admitted${joining === undefined ? '' : `: ${joining.error}`}`;
  if (workerName !== undefined) {
    const { what, cure } = renamedWorker(workerName);
    return `${id}, closed, not admitted: ${what}. ${cure}`;
  }
  const networks = encryptedByDefault === false ? ', new networks are not encrypted' : '';
  const worker = role === 'worker' ? `, this host is ${roleText({ role, allowedNetworks })}` : '';
  return `${id}, closed, ${members} ${members === 1 ? 'host' : 'hosts'}${networks}${ephemeral === true ? ', this host is ephemeral' : ''}${worker}`;
}

export function renamedWorker(name: string): { readonly what: string; readonly cure: string } {
  return {
    what: `this host has joined as the worker "${name}", and a worker cannot rename itself`,
    cure: `${setAndRestart('node-name', name)} To keep the new name, join with a token from ${inviteWith(SOME_NETWORKS)} on an administrator.`,
  };
}

export function roleText({ role, allowedNetworks: names = [] }: Role): string {
  if (role === 'admin') return 'an administrator';
  if (names.length === 0) return 'a worker without networks';
  return `a worker with ${names[0] === '*' ? 'all networks' : `the network${names.length > 1 ? 's' : ''} ${names.join(', ')}`}`;
}

export type OptionalRole = { readonly [Key in keyof Role]?: Role[Key] | undefined };

/** The cell of a table. It is empty for a host that is not a member. */
export function shortRoleText({ role, allowedNetworks: names = ['*'] }: OptionalRole): string {
  return names[0] === '*' ? (role ?? '') : `${role} (${names.join() || 'no networks'})`;
}
