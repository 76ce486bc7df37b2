/**
 * The virtual addresses of swarm's services. Swarm balances them on networks of its own driver only, but tells every node which they are,
 * and which tasks stand behind them.
 */
import { everySeconds } from '../base/beat.ts';
import { OverlaydError } from '../base/errors.ts';
import { canonicalIp } from '../config/address.ts';
import type { DockerApi } from './client/api.ts';

export interface SwarmVip {
  /** Id of the overlayd network. */
  readonly network: string;
  readonly ip: string;
  readonly tasks: readonly string[];
}

export interface SwarmVipsOptions {
  readonly api: Pick<DockerApi, 'swarmServices'>;
  /** Docker's id and ours of each network of the driver. */
  readonly networks: () => readonly { readonly docker: string; readonly id: string }[];
  readonly onVips: (vips: readonly SwarmVip[]) => void;
}

/** No event tells of services on other nodes. */
const LOOK_SECONDS = 2;

/** Returns how to end it. */
export function watchSwarmVips({ api, networks, onVips }: SwarmVipsOptions): () => void {
  let isLooking = false;
  let before = '[]';
  const look = async (): Promise<void> => {
    if (isLooking) return;
    isLooking = true;
    try {
      const vips: SwarmVip[] = [];
      for (const { docker, id } of networks()) {
        for (const { VIP, Tasks } of await api.swarmServices(docker)) {
          // "<nil>": the service has none.
          const ip = canonicalIp(VIP);
          if (ip !== undefined)
            vips.push({ network: id, ip, tasks: Tasks.map(({ EndpointIP }) => EndpointIP) });
        }
      }
      const text = JSON.stringify(vips);
      if (text !== before) onVips(vips);
      before = text;
    } catch (error) {
      // Docker is away, or the network is being removed: what was known stays until the next look.
      if (!(error instanceof OverlaydError)) throw error;
    } finally {
      isLooking = false;
    }
  };
  return everySeconds(LOOK_SECONDS, () => void look());
}
