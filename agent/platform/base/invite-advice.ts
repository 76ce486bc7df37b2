/**
 * Advice about new tokens, which several commands and findings share. A plain `overlayd invite` admits a
 * permanent administrator, so each command keeps the limits of the host or the token that it is about.
 */
import type { GrantedNetworks } from '../../../proto/state/grant.ts';
import { setting } from './setting.ts';

/** The placeholder for a worker's networks that this host does not know. */
export const SOME_NETWORKS: GrantedNetworks = ['NAMES'];

/** The command in double quotes. Without `networks`, the token admits an administrator. */
export function inviteWith(networks: GrantedNetworks | undefined, options = ''): string {
  const list =
    networks === 'all' ? '' : networks?.length ? ` --networks ${networks.join()}` : ' --no-networks';
  const isReusable = options.includes('--reusable');
  const role =
    networks === undefined ? (isReusable ? ' --admin' : '') : `${isReusable ? '' : ' --worker'}${list}`;
  return `"overlayd invite${options && ` ${options}`}${role}"`;
}

/** For a host whose role is unknown. */
export const ANY_INVITE = `"overlayd invite", or for a worker ${inviteWith(SOME_NETWORKS)}`;

/** For a member whose role is unknown. The replacement of a worker keeps its networks. */
export const anyReplacement = (host: string): string =>
  `"overlayd invite --replace ${host}", or for a worker "overlayd invite --replace ${host} --worker"`;

/** For the only member of a cluster, which may be a reinstalled host of another one. */
export function returnToEarlierCluster(self: string, isInit: boolean): string {
  const steps = `${isInit ? `remove ${setting('init')}, ` : ''}stop its containers, and run "overlayd leave --forget" here`;
  return `If this machine was reinstalled and its earlier cluster still runs, do not move the other hosts here. Bring this host back: ${steps}. On an administrator of that cluster, run ${anyReplacement(self)}. Then run the printed command here.`;
}

export const NEW_TOKEN = `On an administrator, run ${ANY_INVITE}. Then run the printed command on this host.`;

export const GROUP_INVITE = inviteWith(SOME_NETWORKS, '--reusable --ephemeral');

export const newGroupToken = (command = GROUP_INVITE): string =>
  `Run ${command} on a permanent administrator, and put the new token into the launch template and the configuration of the instances.`;

export const NO_PERMANENT_HOST = `If all permanent administrators are lost, restore the state directory of one from a backup. Without a backup, run "overlayd init" on a new host, create the networks of the group there, and run ${GROUP_INVITE}. Then replace the instances. Or remove the containers of each, and run "overlayd leave --forget" and "overlayd join TOKEN" there.`;
