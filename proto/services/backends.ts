/** Containers behind a name, as the endpoint records say. */
import { endpointAddresses } from '../names/endpoint-addresses.ts';
import type { Health } from '../state/values/endpoint.ts';
import type { Winner } from '../view/network-table.ts';

/** `gone`: its host does not answer. */
export type BackendState = Health | 'gone';

export interface Backend {
  readonly container: string;
  readonly host: string;
  readonly state: BackendState;
  /** Of both families. */
  readonly addresses: readonly string[];
}

export function backendOf(endpoint: Winner): Backend {
  const { name: container, owner: host, held, role } = endpoint;
  const state = held ? 'gone' : (role?.health ?? 'running');
  return { container, host, state, addresses: endpointAddresses([endpoint]) ?? [] };
}

/** In an order that all hosts have. */
export function backendsOf(endpoints: Iterable<Winner>): Backend[] {
  return Array.from(endpoints, backendOf).sort((a, b) => (orderKey(a) < orderKey(b) ? -1 : 1));
}

/** It gets new connections. */
export function isServing({ state }: Pick<Backend, 'state'>): boolean {
  return state === 'running' || state === 'healthy';
}

/**
 * Paused backends are the last resort. Their kernel accepts connections, which then wait for `docker unpause` as they do
 * on a bridge network, so a short pause such as that of `docker commit` refuses no client.
 */
export function takesConnections(backend: Pick<Backend, 'state'>, isAnyServing: boolean): boolean {
  return isServing(backend) || (backend.state === 'paused' && !isAnyServing);
}

function orderKey({ container, host, state, addresses }: Backend): string {
  return [container, host, ...addresses, state].join(' ');
}
