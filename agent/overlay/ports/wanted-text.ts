/** Formats the ports that a container asks for as users write them: `8080:80/tcp, 53/udp and 3 more`. */
import type { PortMapping } from '../endpoints/endpoint.ts';

/** The number of ports that are named. Docker sends a port range as single ports, so the list can be long. */
const SHOWN = 8;

export function wantedText(ports: readonly PortMapping[]): string {
  const shown = ports
    .slice(0, SHOWN)
    .map(({ protocol, port, hostPort }) => `${hostPort === 0 ? '' : `${hostPort}:`}${port}/${protocol}`);
  const more = ports.length > SHOWN ? ` and ${ports.length - SHOWN} more` : '';
  return `${shown.join(', ')}${more}`;
}
