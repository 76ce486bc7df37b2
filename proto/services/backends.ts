/** Derives the backends of a service, with their health, from endpoint records. */
import { endpointAddresses } from '../names/endpoint-addresses.ts';
import type { Health } from '../state/values/endpoint.ts';
import type { Winner } from '../view/network-table.ts';

/** The state `gone` means that the backend's host is down. */
export type BackendState = Health | 'gone';

export interface Backend {
  readonly container: string;
  readonly host: string;
  readonly state: BackendState;
  /** The backend's IPv4 and IPv6 addresses. */
  readonly addresses: readonly string[];
}

export function backendOf(endpoint: Winner): Backend {
  const { name: container, owner: host, held, role } = endpoint;
  const state = held ? 'gone' : (role?.health ?? 'running');
  return { container, host, state, addresses: endpointAddresses([endpoint]) ?? [] };
}

/** Returns the backends in an order that is the same on all hosts. */
export function backendsOf(endpoints: Iterable<Winner>): Backend[] {
  return Array.from(endpoints, backendOf).sort((a, b) => (orderKey(a) < orderKey(b) ? -1 : 1));
}

/** True if the backend is healthy, or is running without a health check. */
export function isServing({ state }: Pick<Backend, 'state'>): boolean {
  return state === 'running' || state === 'healthy';
}

/**
 * Whether a backend gets new connections. Paused backends are the last resort. Their kernel accepts connections, which
 * then wait for `docker unpause` as they do on a bridge network, so a short pause such as that of `docker commit`
 * refuses no client.
 */
export function takesConnections(backend: Pick<Backend, 'state'>, isAnyServing: boolean): boolean {
  return isServing(backend) || (backend.state === 'paused' && !isAnyServing);
}

function orderKey({ container, host, state, addresses }: Backend): string {
  return [container, host, ...addresses, state].join(' ');
}
