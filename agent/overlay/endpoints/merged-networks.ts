/**
 * Gives the endpoints of a network that has merged into another one the ID of that network. The gateway and
 * its DNS service find the endpoints of a network by that ID.
 */
import type { Log } from '../../platform/base/log.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { Networks } from '../networks/interface.ts';
import type { Endpoints } from './endpoints.ts';

export function followMergedNetworks(
  endpoints: Pick<Endpoints, 'list' | 'update'>,
  networks: Pick<Networks, 'find' | 'changed'>,
  log: Log,
): Unwatch {
  const follow = (): void => {
    for (const { id, link, network: former } of endpoints.list()) {
      const network = networks.find(former)?.id ?? former;
      // Docker's watcher replaces the endpoints on a shared TAP itself.
      if (network === former || link === 'shared') continue;
      endpoints
        .update(id, { network })
        .catch((err: unknown) =>
          log.warn({ err }, 'cannot move an endpoint to the network that remains after a merge'),
        );
    }
  };
  follow();
  return networks.changed.watch(follow);
}
