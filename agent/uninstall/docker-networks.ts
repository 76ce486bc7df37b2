/**
 * Finds and removes the Docker networks that need overlayd. Without its driver, Docker waits 15 s for each
 * call about such a network, and takes minutes to start.
 */
import { join } from 'node:path';
import { listed } from '../platform/base/findings/limits.ts';
import type { DockerApi } from '../runtimes/engine-api/api.ts';
import { DOCKER_FILE } from '../overlay/endpoints/endpoint-journal.ts';
import { MANAGED_LABEL } from '../runtimes/docker/driver/resolver.ts';
import { readEntries } from '../platform/store/journal.ts';

const LISTING_MS = 30_000;
export const NAMES_SHOWN = 5;

export interface DependentNetwork {
  readonly id: string;
  readonly name: string;
  /** True if overlayd created it. */
  readonly isManaged: boolean;
  /** The TAP of overlayd below a macvlan or ipvlan network. */
  readonly tap: string | undefined;
  /** The names of its containers, including stopped ones, which could not start again without the network. */
  readonly containers: readonly string[];
}

/** The networks that use the driver, the IPAM driver or one of the TAPs. Throws OverlaydError. */
export async function dependentNetworks(
  docker: Pick<DockerApi, 'networks' | 'existing'>,
  driver: string,
  taps: readonly string[],
): Promise<DependentNetwork[]> {
  const found: DependentNetwork[] = [];
  for (const { Id, Name, Driver, IPAM, Options, Labels } of await docker.networks()) {
    // The parent may be a VLAN of the TAP, such as tap0.10. Other drivers ignore the option.
    const parent = ['macvlan', 'ipvlan'].includes(Driver) ? Options['parent']?.split('.')[0] : undefined;
    const tap = taps.find((name) => name === parent);
    if (Driver !== driver && IPAM.Driver !== driver && tap === undefined) continue;
    const rows = await docker.existing([Id, Name], AbortSignal.timeout(LISTING_MS));
    // A name with a second slash belongs to a link from another container.
    const containers = rows.map(
      (row) => row.Names.find((name) => !name.includes('/', 1))?.slice(1) ?? row.Id,
    );
    found.push({ id: Id, name: Name, isManaged: Labels[MANAGED_LABEL] === 'true', tap, containers });
  }
  return found;
}

/** Why the network prevents uninstalling; undefined if it does not. */
export function usageOf({ name, isManaged, containers }: DependentNetwork): string | undefined {
  if (containers.length === 0)
    return isManaged
      ? undefined
      : `The Docker network "${name}" exists. Remove it: docker network rm ${name}`;
  return `The Docker network "${name}" has containers: ${listed(containers, NAMES_SHOWN)}`;
}

/**
 * Disconnects the containers, which keep running, and removes the network unless it is gone. Throws
 * OverlaydError.
 */
export async function removeNetwork(
  docker: Pick<DockerApi, 'network' | 'disconnect' | 'removeNetwork'>,
  { id, name, containers }: DependentNetwork,
): Promise<void> {
  if ((await docker.network(id)) === undefined) return;
  // Docker finds the network of a stopped container by name only.
  for (const container of containers) await docker.disconnect(name, container);
  await docker.removeNetwork(id);
}

/** True if the state directory lists networks or address pools of Docker. */
export function hasDockerRecords(stateDir: string): boolean {
  return readEntries(join(stateDir, DOCKER_FILE)).some(([kind]) => kind === 'network' || kind === 'pool');
}
