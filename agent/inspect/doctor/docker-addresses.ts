/**
 * Checks Docker's own address allocation. Docker knows no other hosts, so it must allocate from a range that
 * only this host uses, with the subnet and gateway that the network has on all hosts.
 */
import { canonicalCidr, cidrContains, cidrWithin, cidrsOverlap } from '../../../proto/prefix.ts';
import { canonicalIp } from '../../platform/config/address.ts';
import type { DockerNetwork, DockerSubnet } from './docker-facts.ts';
import type { OwnNetwork, OwnRange, OwnSubnet } from './own-networks.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';

/** A problem with a subnet of a Docker network. Without `cure`, the fix is to recreate the network. */
type Flaw = Pick<Finding, 'check' | 'severity' | 'what' | 'cure'>;

/** Docker's built-in IPAM driver. Others, such as overlayd's, may coordinate between hosts. */
const DOCKER_IPAM = 'default';

/** Flaws without `cure` are fixed by recreating the network. */
export function flawsOf(network: DockerNetwork, ours: OwnNetwork): Flaw[] {
  return network.ipam.flatMap((docker): Flaw[] => {
    const { subnet } = docker;
    const own = ours.subnets.find((each) => each.subnet.includes(':') === subnet?.includes(':'));
    if (subnet === undefined || own === undefined) return [];
    if (canonical(subnet) !== own.subnet) {
      const what = `its subnet is ${subnet}, but that of network "${ours.name}" is ${own.subnet}`;
      return [{ check: 'docker-t8', severity: 'warn', what }];
    }
    return [
      ...(network.ipamDriver === DOCKER_IPAM ? rangeFlaws(docker.ipRange, own, ours.peers) : []),
      ...gatewayFlaws(docker.gateway, own, ours.name),
      ...reservedFlaws(docker, own, ours.name),
    ];
  });
}

function rangeFlaws(ipRange: string | undefined, own: OwnSubnet, peers: number): Flaw[] {
  const flaw = (severity: Finding['severity'], what: string): Flaw[] => [
    { check: 'docker-t8', severity, what },
  ];
  if (ipRange === undefined) {
    if (peers === 0 && isAlone(own)) return [];
    return flaw('warn', 'without --ip-range, Docker allocates the same addresses on every host');
  }
  const owners = ownersOf(ipRange, own);
  const marked = own.ipRange;
  const part = marked === undefined ? '' : `; the range of this host is ${marked}`;
  if (owners.length > 0)
    return flaw('error', `it allocates from ${ipRange}, which belongs to ${owners.join(' and ')}${part}`);
  if (marked !== undefined && cidrWithin(ipRange, marked)) return [];
  if (own.isGiven) return flaw('error', `it allocates from ${ipRange}${part}`);
  const mine = cidrsHere(own);
  if (mine.some((cidr) => cidrWithin(ipRange, cidr))) {
    const also = 'overlayd does not know about it and may allocate the same addresses elsewhere';
    return flaw('warn', `it allocates from ${ipRange}, but ${also}${part}`);
  }
  if (mine.length === 0) return [];
  return flaw('error', `it allocates from ${ipRange}, but this host only has ${mine.join(' and ')}`);
}

function gatewayFlaws(gateway: string | undefined, own: OwnSubnet, name: string): Flaw[] {
  if (own.gateway === undefined) return [];
  if (gateway !== undefined && canonicalIp(gateway) === canonicalIp(own.gateway)) return [];
  const ours = `that of network "${name}" is ${own.gateway}`;
  const what =
    gateway === undefined
      ? `it was created without Docker's --gateway, so its gateway is the first address of its range; ${ours}`
      : `its gateway is ${gateway}, but ${ours}`;
  return [{ check: 'docker-t6', severity: 'warn', what }];
}

/** Reservations are local to a host, so another host may allocate the same address. */
function reservedFlaws({ reserved }: DockerSubnet, own: OwnSubnet, name: string): Flaw[] {
  return reserved.flatMap(({ name: label, ip }): Flaw[] => {
    if (own.gateway !== undefined && canonicalIp(ip) === canonicalIp(own.gateway)) return [];
    const owner = others(own).find(({ docker }) => docker.some((cidr) => cidrContains(cidr, ip)));
    if (owner === undefined) return [];
    return [
      {
        check: 'docker-t8',
        severity: 'warn',
        what: `it reserves ${ip} (--aux-address ${label}), but Docker on ${owner.host} may allocate it`,
        cure: `Choose one of this host's addresses ("overlayd networks ranges ${name}"), or set the same --aux-address in Docker on ${owner.host}.`,
      },
    ];
  });
}

const others = ({ ranges }: OwnSubnet): OwnRange[] =>
  ranges.filter(({ isOurs, cidrs }) => !isOurs && cidrs.length > 0);

const cidrsHere = ({ ranges }: OwnSubnet): string[] =>
  ranges.filter(({ isOurs }) => isOurs).flatMap(({ cidrs }) => [...cidrs]);

/** No other host is known to have a range of this subnet. */
function isAlone(own: OwnSubnet): boolean {
  const mine = cidrsHere(own);
  return others(own).length === 0 && (mine.length === 0 || mine.some((cidr) => cidrWithin(own.subnet, cidr)));
}

/**
 * Other hosts that own these addresses. Where the operator configures the ranges, only the ranges that
 * overlayd marked for Docker on other hosts are certain.
 */
function ownersOf(ipRange: string, own: OwnSubnet): string[] {
  const having = (of: (range: OwnRange) => readonly string[]): string[] =>
    others(own)
      .filter((range) => of(range).some((cidr) => cidrsOverlap(cidr, ipRange)))
      .map(({ host }) => host);
  const byDocker = having(({ docker }) => docker);
  return byDocker.length > 0 || own.isGiven ? byDocker : having(({ cidrs }) => cidrs);
}

const canonical = (text: string): string => canonicalCidr(text) ?? text;
