/**
 * Checks whether a container may change addresses and routes of its network namespace: it has CAP_NET_ADMIN, or a
 * container that shares the namespace has (`--network container:NAME`, such as keepalived beside a server).
 * CAP_NET_RAW, which all containers have, is enough to announce an address, so an announcement alone proves nothing.
 */
import { setTimeout as pause } from 'node:timers/promises';
import type { DockerApi } from './client/api.ts';
import type { DockerContainer } from './client/schemas.ts';

/** While a container starts, Docker shows its endpoint without it. */
const LOOKS_MS = [0, 50, 200, 700] as const;

/** Throws OverlaydError when Docker does not answer. */
export async function isNetAdmin(
  api: Pick<DockerApi, 'network' | 'container' | 'sharing'>,
  network: string,
  endpoint: string,
): Promise<boolean> {
  const id = await containerOf(api, network, endpoint);
  if (id === undefined) return false;
  if (hasCapability(await api.container(id))) return true;
  for (const other of await api.sharing(id)) if (hasCapability(await api.container(other))) return true;
  return false;
}

async function containerOf(
  api: Pick<DockerApi, 'network'>,
  network: string,
  endpoint: string,
): Promise<string | undefined> {
  for (const waitMs of LOOKS_MS) {
    await pause(waitMs, undefined, { ref: false });
    const { Containers = {} } = (await api.network(network)) ?? {};
    const found = Object.entries(Containers).find(([, { EndpointID }]) => EndpointID === endpoint);
    if (found !== undefined && !found[0].startsWith('ep-')) return found[0];
  }
  return undefined;
}

function hasCapability({ HostConfig: { Privileged, CapAdd, CapDrop } }: DockerContainer): boolean {
  const has = (list: readonly string[], name: string): boolean =>
    list.some((each) => each.toUpperCase().replace(/^CAP_/, '') === name);
  return Privileged || has(CapAdd, 'NET_ADMIN') || (has(CapAdd, 'ALL') && !has(CapDrop, 'NET_ADMIN'));
}
