/** Reports the options of Podman's networks that have no effect. Only Podman's API shows them. */
import { existsSync } from 'node:fs';
import { unmetOptionFindings } from '../../overlay/networks/bridge-options.ts';
import type { Networks } from '../../overlay/networks/interface.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { DockerApi } from '../engine-api/api.ts';

const ANSWER_MS = 2_000;

/** Empty if Podman's API does not respond, which the health watcher reports. */
export async function podmanOptionFindings(
  socket: string | undefined,
  networks: Pick<Networks, 'find'>,
): Promise<Finding[]> {
  if (socket === undefined || !existsSync(socket)) return [];

  const api = new DockerApi(socket, ANSWER_MS);
  const found = await api.networks().catch(() => []);
  api.close();

  return found.flatMap(({ Name: name, Driver, Options: options }) => {
    if (Driver !== 'overlayd') return [];
    const overlay = options['name'] ?? name;
    return unmetOptionFindings({ name, options }, networks.find(overlay) ?? { name: overlay }, 'Podman');
  });
}
