/**
 * The iptables rules that bring DNS queries for a gateway address to overlayd's resolver
 * (agent/overlay/names/gateway-resolver.ts).
 *
 * nat: DNATs port 53 to the resolver's ports. There is one rule per client address, because all other containers reach port 53
 * of the host at the gateway address, like any other port (rules.ts).
 *
 * filter: accepts these queries before a firewall such as ufw drops them. The rate limit keeps one container from filling the
 * socket that all containers share. All other packets for the resolver are dropped, because the kernel would accept packets for
 * the host link's address on any interface.
 */
import { formatHostPort } from '../../platform/config/address.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import { DNS_PORT, QUERIES_PER_SECOND } from '../names/redirection.ts';
import type { Ports } from '../names/redirection.ts';
import type { Chain } from './chains.ts';
import type { DnsClient } from './dns-clients.ts';
import { hostRoute } from './plan.ts';

const PROTOCOLS = ['udp', 'tcp'] as const;
const RATE_LIMIT = `-m limit --limit ${QUERIES_PER_SECOND}/sec --limit-burst ${QUERIES_PER_SECOND}`;

/** The resolver listens on the `ports` of `address`. */
export function dnsChains(clients: readonly DnsClient[], address: string, ports: Ports): Chain[] {
  const toPort = (protocol: string, port: number): string => `-p ${protocol} -m ${protocol} --dport ${port}`;
  const redirects = clients.flatMap(({ ip, gateway }) =>
    PROTOCOLS.map(
      (protocol) =>
        `-s ${hostRoute(ip)} -d ${hostRoute(gateway)} ${toPort(protocol, DNS_PORT)} -j DNAT --to-destination ${formatHostPort(address, ports[protocol])}`,
    ),
  );
  const accepts = clients.flatMap(({ ip }) =>
    PROTOCOLS.map(
      (protocol) =>
        `-s ${hostRoute(ip)} -i ${HOST_LINK} ${toPort(protocol, ports[protocol])} ${RATE_LIMIT} -j ACCEPT`,
    ),
  );
  return [
    {
      table: 'nat',
      name: 'OVERLAYD-DNS',
      hook: 'PREROUTING',
      isFirst: true,
      // Other connections return early, so their cost does not grow with the number of containers.
      rules: [
        `! -i ${HOST_LINK} -j RETURN`,
        ...PROTOCOLS.map((protocol) => `-p ${protocol} -m ${protocol} ! --dport ${DNS_PORT} -j RETURN`),
        ...redirects,
      ],
    },
    {
      table: 'filter',
      name: 'OVERLAYD-DNS',
      hook: 'INPUT',
      isFirst: true,
      rules: [
        `! -d ${hostRoute(address)} -j RETURN`,
        ...PROTOCOLS.map(
          (protocol) => `-p ${protocol} -m ${protocol} ! --dport ${ports[protocol]} -j RETURN`,
        ),
        ...accepts,
        ...PROTOCOLS.map((protocol) => `-p ${protocol} -j DROP`),
      ],
    },
  ];
}
