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
  /** Set in the state `gone` if the backend was serving when its host went down. */
  readonly wasServing?: true;
  /** The backend declares the preference of preference.ts. */
  readonly prefersSameHost?: true;
}

export function backendOf(endpoint: Winner): Backend {
  const { name: container, owner: host, held, role } = endpoint;
  const state = role?.health ?? 'running';
  const addresses = endpointAddresses([endpoint]) ?? [];
  const backend: Backend = {
    container,
    host,
    state,
    addresses,
    ...(role?.prefersSameHost && { prefersSameHost: true }),
  };
  return held ? { ...backend, state: 'gone', ...(isServing(backend) && { wasServing: true }) } : backend;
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
 * Whether a backend gets new connections. Paused backends get them if no backend is serving. Their kernel
 * accepts connections, which then wait for `docker unpause` as they do on a bridge network, so a short pause
 * such as that of `docker commit` refuses no client.
 */
export function takesConnections(backend: Pick<Backend, 'state'>, isAnyServing: boolean): boolean {
  return isServing(backend) || (backend.state === 'paused' && !isAnyServing);
}

/**
 * Whether new connections may wait for a backend whose host is down. They do so only if no other backend
 * takes them. The host may just be restarting its daemon, and a client retransmits an unanswered SYN but
 * gives up after a reset.
 *
 * `ownerOf` returns the endpoint that has an address now. Connections must not reach a container that has
 * taken over the backend's address.
 */
export function isAwaited(backend: Backend, ownerOf: (ip: string) => Winner | undefined): boolean {
  const isOwn = (owner: Winner | undefined): boolean =>
    owner?.owner === backend.host && owner.name === backend.container;
  return backend.wasServing === true && backend.addresses.every((ip) => isOwn(ownerOf(ip)));
}

function orderKey({ container, host, state, addresses }: Backend): string {
  return [container, host, ...addresses, state].join(' ');
}
