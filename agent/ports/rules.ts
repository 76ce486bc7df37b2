/**
 * The firewall's part of published ports: the kernel leads outside clients, and those of this host, straight to the container, which
 * sees their own addresses. Containers that use such a port appear with the host's: their answers would else go past the host.
 */
import { formatHostPort, ipFamily, ipKind } from '../config/address.ts';
import { HOST_LINK } from '../config/defaults.ts';
import type { PublishedPort } from '../docker/driver/driver-store.ts';
import type { Chain } from '../gateway/chains.ts';
import { MESH_IPS } from './mesh-targets.ts';

interface PublishedPlace {
  readonly ips: readonly string[];
  readonly published: readonly PublishedPort[];
}

const LOOPBACK = { 4: '127.0.0.0/8', 6: '::1/128' } as const;
const HOST_BITS = { 4: 32, 6: 128 } as const;

/** None for no port. `subnets`: of all containers on this host. `source`: its address for others. */
export function portChains(
  family: 4 | 6,
  endpoints: readonly PublishedPlace[],
  subnets: readonly string[],
  source: string,
): Chain[] {
  const rules = endpoints.flatMap(({ ips, published }) => {
    const ip = ips.find((each) => ipFamily(each) === family);
    return ip === undefined ? [] : published.flatMap((port) => ruleFor(family, ip, port));
  });
  if (rules.length === 0) return [];
  // All hosts have the same address on the link. Containers elsewhere must know them apart, to answer the right one.
  const isMesh = ipFamily(source) === family && endpoints.some(({ ips }) => ips.includes(MESH_IPS[family]));
  const toMesh = `-d ${MESH_IPS[family]}/${HOST_BITS[family]} -o ${HOST_LINK}`;
  return [
    {
      table: 'nat',
      name: 'OVERLAYD-PORTS',
      hook: 'PREROUTING',
      rules: ['-m addrtype ! --dst-type LOCAL -j RETURN', ...rules],
    },
    {
      table: 'nat',
      name: 'OVERLAYD-OWN',
      hook: 'OUTPUT',
      // A packet from the loopback address cannot leave it: these clients are passed on by a listener.
      rules: [`-d ${LOOPBACK[family]} -j RETURN`, '-m addrtype ! --dst-type LOCAL -j RETURN', ...rules],
    },
    {
      table: 'nat',
      name: 'OVERLAYD-BACK',
      hook: 'POSTROUTING',
      rules: [
        ...(isMesh ? subnets.map((subnet) => `-s ${subnet} ${toMesh} -j SNAT --to-source ${source}`) : []),
        ...subnets.map((subnet) => `-s ${subnet} -o ${HOST_LINK} -m conntrack --ctstate DNAT -j MASQUERADE`),
      ],
    },
  ];
}

/** Whether a DNAT rule of this address family forwards the port. Ports on a loopback address are proxied. */
export function isForwarded(family: 4 | 6, { hostIp }: PublishedPort): boolean {
  return hostIp === undefined || (ipFamily(hostIp) === family && ipKind(hostIp) !== 'loopback');
}

function ruleFor(family: 4 | 6, ip: string, published: PublishedPort): string[] {
  if (!isForwarded(family, published)) return [];
  const { protocol, hostIp, hostPort, port } = published;
  const isAny = hostIp === undefined || hostIp === '0.0.0.0' || hostIp === '::';
  const to = isAny ? '' : `-d ${hostIp}/${HOST_BITS[family]} `;
  const place = port === 0 ? ip : formatHostPort(ip, port);
  return [`${to}-p ${protocol} -m ${protocol} --dport ${hostPort} -j DNAT --to-destination ${place}`];
}
