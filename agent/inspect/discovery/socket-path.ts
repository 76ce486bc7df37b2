/** The place of a network's discovery socket, for the daemon and for the messages of its clients. */
import { dirname, join } from 'node:path';

export function discoverySocketPath(adminSocket: string, network: string): string {
  return join(dirname(adminSocket), 'discovery', network, 'docker.sock');
}
