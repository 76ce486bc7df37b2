/**
 * The iptables rules of the host link, by table.
 *
 * filter: accepts forwarded traffic of the host link, because Docker's policy for FORWARD is DROP. The rules
 * of other programs come first (accept-position.ts).
 *
 * mangle: drops what those ACCEPT rules must not let through: new connections into an overlay network other
 * than to a published port, and connections from containers to Docker's bridges. It also drops TCP segments
 * that conntrack considers invalid, which would leave without NAT. Other segments of an open connection pass,
 * so that conntrack picks it up again after a flush. With hairpin flows, the packet core believes a local
 * container's address on the host link, so this table first drops such packets if they have arrived through
 * another interface. The jump comes first, because an ACCEPT rule of another program would skip it.
 *
 * nat: masquerades outbound traffic, and DNATs connections to a gateway address to this host. The host does
 * not get the gateway address itself, because its kernel would answer ARP for it on every interface,
 * competing with the user's own router.
 *
 * Containers on an internal network have no default route, so this host's connections to them get the gateway
 * address as their source, as on a bridge. Nothing is forwarded. That address has no DNAT rule there, so the
 * containers can only reply.
 */
import { hostRoute } from '../../../proto/prefix.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import type { Chain } from './chains.ts';
import { outbound } from './plan.ts';
import type { Link } from './plan.ts';
import { DOCKER_USER } from './saved-rules.ts';
import type { Table } from './saved-rules.ts';

export type LinkedSubnet = Pick<Link, 'subnet' | 'masquerade' | 'gateway' | 'isInternal' | 'sourcePorts'>;

export interface GatewayTarget {
  readonly gateway: string;
  /**
   * The address from which this host sends to the network. A UDP server replies from it, so requests must go
   * to it.
   */
  readonly host: string;
}

export function chainsFor(
  subnets: readonly LinkedSubnet[],
  gateways: readonly GatewayTarget[] = [],
  hasHairpin = false,
): Chain[] {
  const masqueraded = outbound(subnets).filter(({ masquerade }) => masquerade);
  const internal = subnets.filter(({ isInternal }) => isInternal);
  return [
    {
      table: 'mangle',
      name: 'OVERLAYD',
      hook: 'FORWARD',
      position: 'first',
      rules: [
        ...(hasHairpin
          ? subnets.map(({ subnet }) => `-s ${subnet} ! -i ${HOST_LINK} -o ${HOST_LINK} -j DROP`)
          : []),
        ...internal.flatMap(({ subnet }) => [
          `-s ${subnet} -i ${HOST_LINK} -j DROP`,
          `-d ${subnet} -o ${HOST_LINK} -j DROP`,
        ]),
        '-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN',
        '-m conntrack --ctstate DNAT -j RETURN',
        `-o ${HOST_LINK} -j DROP`,
        `-i ${HOST_LINK} -o docker0 -j DROP`,
        `-i ${HOST_LINK} -o br-+ -j DROP`,
        `-i ${HOST_LINK} -p tcp -m conntrack --ctstate INVALID -j DROP`,
      ],
    },
    {
      table: 'filter',
      name: 'OVERLAYD',
      hook: 'FORWARD',
      position: 'last',
      derivedRules: dockerUserJumps,
      rules: [`-i ${HOST_LINK} -j ACCEPT`, `-o ${HOST_LINK} -j ACCEPT`],
    },
    {
      table: 'nat',
      name: 'OVERLAYD-POST',
      hook: 'POSTROUTING',
      rules: [
        ...internal.flatMap(internalRules),
        ...masqueraded.map(({ subnet }) => `-s ${subnet} ! -o ${HOST_LINK} -j MASQUERADE`),
      ],
    },
    ...(gateways.length === 0 ? [] : [gatewayChain(gateways)]),
  ];
}

/**
 * FORWARD has no jump to DOCKER-USER before dockerd has started, or after a flush. Docker's bridges are
 * closed then, but overlayd's ports are not. With both jumps, the rules would count and limit each packet
 * twice.
 */
function dockerUserJumps(filter: Table): string[] {
  const jump = `-j ${DOCKER_USER}`;
  if (!filter.has(DOCKER_USER) || filter.get('FORWARD')?.includes(jump) === true) return [];
  return [`-o ${HOST_LINK} ${jump}`, `-i ${HOST_LINK} ! -o ${HOST_LINK} ${jump}`];
}

function internalRules({ subnet, gateway = '', sourcePorts }: LinkedSubnet): string[] {
  const rule = (match: string, source: string): string =>
    `-d ${subnet} -o ${HOST_LINK}${match} -m addrtype --src-type LOCAL -j SNAT --to-source ${source}`;
  if (sourcePorts === undefined) return [rule('', gateway)];
  const range = `${formatHostPort(gateway, sourcePorts[0])}-${sourcePorts[1]}`;
  return [rule(' -p tcp', range), rule(' -p udp', range), rule('', gateway)];
}

function gatewayChain(gateways: readonly GatewayTarget[]): Chain {
  const rules = gateways.map(
    ({ gateway, host }) => `-d ${hostRoute(gateway)} -i ${HOST_LINK} -j DNAT --to-destination ${host}`,
  );
  return { table: 'nat', name: 'OVERLAYD-GATEWAY', hook: 'PREROUTING', rules };
}
