/** Containers behind a name, as the endpoint records say. */
import { endpointAddresses } from '../names/endpoint-addresses.ts';
import type { Health } from '../state/values/endpoint.ts';
import type { Winner } from '../view/network-table.ts';

/** `gone`: its host does not answer. */
export type MemberState = Health | 'gone';

export interface Member {
  readonly container: string;
  readonly host: string;
  readonly state: MemberState;
  /** Of both families. */
  readonly addresses: readonly string[];
}

export function memberOf(endpoint: Winner): Member {
  const { name: container, owner: host, held, role } = endpoint;
  const state = held ? 'gone' : (role?.health ?? 'running');
  return { container, host, state, addresses: endpointAddresses([endpoint]) ?? [] };
}

/** In an order that all hosts have. */
export function membersOf(endpoints: Iterable<Winner>): Member[] {
  return Array.from(endpoints, memberOf).sort((a, b) => (orderKey(a) < orderKey(b) ? -1 : 1));
}

/** It gets new connections. */
export function isServing({ state }: Pick<Member, 'state'>): boolean {
  return state === 'running' || state === 'healthy';
}

/**
 * Paused backends are the last resort. Their kernel accepts connections, which then wait for `docker unpause` as they do
 * on a bridge network, so a short pause such as that of `docker commit` refuses no client.
 */
export function takesConnections(member: Pick<Member, 'state'>, isAnyServing: boolean): boolean {
  return isServing(member) || (member.state === 'paused' && !isAnyServing);
}

function orderKey({ container, host, state, addresses }: Member): string {
  return [container, host, ...addresses, state].join(' ');
}
