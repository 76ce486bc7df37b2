/** Lists the stopped containers that need an overlayd network, for `overlayd networks rm`. */
import type { StoppedContainers } from '../../overlay/networks/schemas.ts';
import type { DockerApi } from './api.ts';
import type { DockerNetwork } from './schemas.ts';

export type LocalStopped = Omit<StoppedContainers, 'host'>;

/** `ids` has the network's ID and its aliases. Rejects if the runtime cannot list its containers. */
export type StoppedSource = (network: {
  readonly name: string;
  readonly ids: readonly string[];
}) => Promise<LocalStopped[]>;

const NAMES_MAX = 100;
const LISTING_MS = 10_000;

/** `networks` are the runtime's own. Rejects with OverlaydError. */
export async function stoppedOn(
  api: Pick<DockerApi, 'existing'>,
  networks: readonly Pick<DockerNetwork, 'Id' | 'Name'>[],
  kind: Pick<LocalStopped, 'runtime' | 'keepsNetwork'>,
): Promise<LocalStopped[]> {
  if (networks.length === 0) return [];
  // A container that has never run knows its network only by name.
  const filter = networks.flatMap(({ Id, Name }) => [Id, Name]);
  const names = (await api.existing(filter, AbortSignal.timeout(LISTING_MS)))
    .filter(({ State }) => State !== 'running' && State !== 'paused')
    .map(({ Id, Names }) => Names.find((name) => name.lastIndexOf('/') === 0)?.slice(1) ?? Id)
    .sort();
  return names.length === 0 ? [] : [{ ...kind, names: names.slice(0, NAMES_MAX), total: names.length }];
}
