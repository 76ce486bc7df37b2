/**
 * A worker's own refusals. They only explain: the other hosts enforce the limits, whatever a worker sends.
 */
import { includesNetwork } from '../../../proto/state/grant.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import { OverlaydError } from '../../platform/base/errors.ts';
import { listed } from '../../platform/base/findings/limits.ts';

export interface RoleParts {
  readonly self: string;
  readonly state: Pick<StateNode, 'rights' | 'administrators'>;
}

const ADMINISTRATORS_SHOWN_MAX = 3;

/**
 * Throws OverlaydError on a worker. `what` follows "cannot". The hint does not repeat the user's command,
 * because a rebuilt command can lose the options that restrict it.
 */
export function checkAdministrator(parts: RoleParts, what: string, hint?: string): void {
  if (parts.state.rights.isWorker(parts.self))
    throw notAdministrator(`this host is a worker, so it cannot ${what}`, hint ?? onAdministrator(parts));
}

/** Throws OverlaydError on a worker that may not use the network. */
export function checkGranted(parts: RoleParts, network: string): void {
  const networks = parts.state.rights.networksOf(parts.self);
  if (includesNetwork(networks, network)) return;
  const message = `this host is a worker that may not use network "${network}"`;
  throw notAdministrator(message, onAdministrator(parts, grantCommand(parts.self, network)));
}

/** The command names no other network, so it undoes no change that was made after it was printed. */
export function grantCommand(host: string, network: string): string {
  return `overlayd peers demote ${host} --add-networks ${network}`;
}

/** A sentence that names the administrators on which to run a command, by default the refused one. */
export function onAdministrator({ state }: Pick<RoleParts, 'state'>, command?: string): string {
  const run = `Run ${command === undefined ? 'this command' : `"${command}"`} on an administrator`;
  const up = state.administrators().toSorted();
  if (up.length > 0) return `${run}: ${listed(up, ADMINISTRATORS_SHOWN_MAX)}.`;
  const all = listed(state.rights.allAdministrators(), ADMINISTRATORS_SHOWN_MAX);
  return `${run}: ${all}. This host reaches none of them now.`;
}

const notAdministrator = (message: string, hint: string): OverlaydError =>
  new OverlaydError('OVL_NOT_ADMIN', message, { hint, exitCode: 4 });
