/** Formats the ports that a container asks for as users write them: `8080:80/tcp, 53/udp and 3 more`. */
import { listed } from '../../platform/base/findings/limits.ts';
import type { PortMapping } from '../endpoints/endpoint.ts';

/** The number of ports that are named. Docker sends a port range as single ports, so the list can be long. */
const SHOWN = 8;

export function wantedText(ports: readonly PortMapping[]): string {
  const texts = ports.map(
    ({ protocol, port, hostPort }) => `${hostPort === 0 ? '' : `${hostPort}:`}${port}/${protocol}`,
  );
  return listed(texts, SHOWN);
}
