/**
 * A worker's own refusals. They only explain: the other hosts enforce the limits, whatever a worker sends.
 */
import { includesNetwork } from '../../../proto/state/grant.ts';
import type { GrantedNetworks } from '../../../proto/state/grant.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { listed } from '../../platform/base/limits.ts';

export interface RoleParts {
  readonly self: string;
  readonly state: Pick<StateNode, 'rights' | 'administrators'>;
}

const ADMINISTRATORS_SHOWN_MAX = 3;

/** Throws OverlaydError on a worker. `what` follows "cannot", and an administrator can run `command`. */
export function checkAdministrator(parts: RoleParts, what: string, command: string): void {
  if (parts.state.rights.isWorker(parts.self))
    throw notAdministrator(parts, `this host is a worker, so it cannot ${what}`, command);
}

/** Throws OverlaydError on a worker that may not use the network. */
export function checkGranted(parts: RoleParts, network: string): void {
  const networks = parts.state.rights.networksOf(parts.self);
  if (includesNetwork(networks, network)) return;
  const message = `this host is a worker that may not use network "${network}"`;
  throw notAdministrator(parts, message, grantCommand(parts.self, networks, network));
}

/** The command that adds a network to the list of a worker. */
export function grantCommand(host: string, networks: GrantedNetworks | undefined, added: string): string {
  return `overlayd peers demote ${host} --networks ${[...(Array.isArray(networks) ? networks : []), added].join()}`;
}

/** A sentence that names the administrators on which to run a command. */
export function onAdministrator({ state }: Pick<RoleParts, 'state'>, command: string): string {
  const up = state.administrators().toSorted();
  if (up.length > 0) return `Run "${command}" on an administrator: ${listed(up, ADMINISTRATORS_SHOWN_MAX)}.`;
  const all = listed(state.rights.allAdministrators(), ADMINISTRATORS_SHOWN_MAX);
  return `Run "${command}" on an administrator: ${all}. This host reaches none of them now.`;
}

const notAdministrator = (parts: RoleParts, message: string, command: string): OverlaydError =>
  new OverlaydError('OVL_NOT_ADMIN', message, { hint: onAdministrator(parts, command), exitCode: 4 });
