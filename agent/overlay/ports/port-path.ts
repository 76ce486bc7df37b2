/**
 * Predicts where this host sends a new connection to one of its ports, and with which source address. The
 * prediction repeats the decisions of the NAT rules (rules.ts, host-source.ts, gateway/client-table.ts) and
 * of the proxy's listeners (reserve.ts), and must change with them.
 */
import { STAND_INS } from '../../../proto/policy/classes.ts';
import { cidrContains } from '../../../proto/prefix.ts';
import { ipFamily, ipKind } from '../../platform/config/address.ts';
import { underlayAddresses } from '../../platform/config/own-address.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import { interfaceIndex } from '../../platform/io/ifreq.ts';
import { lookUpRoute } from '../../platform/io/netlink/route-lookup.ts';
import { rtnetlink } from '../../platform/io/netlink/rtnetlink.ts';
import type { PolicedTargets } from '../gateway/client-table.ts';
import { isForwarding } from '../gateway/kernel-settings.ts';
import { LINK_ADDRESSES } from '../gateway/link-addresses.ts';
import type { ClientFilter } from './proxy/client-rules.ts';
import type { GatewayDestination } from './host-source.ts';
import { isOwnClient } from './proxy/own-clients.ts';
import { MESH_IPS } from './mesh-targets.ts';
import type { DnatTarget } from './mesh-targets.ts';
import { targetIp } from './proxy/proxy.ts';
import { ALL_ADDRESSES } from './reserve.ts';

export interface PortConnection {
  readonly from: string;
  readonly to: string;
  readonly protocol: 'tcp' | 'udp';
  readonly port: number;
}

export interface PortPath {
  /** The connection as it enters the host link. The destination of a mesh port is its virtual IP. */
  readonly connection: PortConnection;
  readonly isMesh: boolean;
  /** What the proxy does with the client. Absent if a NAT rule forwards the connection. */
  readonly proxy?: 'admits' | 'denies';
  /** The address from which the proxy connects, if a NAT rule replaces it. */
  readonly proxySource?: string | undefined;
}

interface PortFacts {
  readonly targets: readonly DnatTarget[];
  /** The subnets of this host's containers, which get hairpin NAT. */
  readonly subnets: readonly string[];
  readonly gatewayDestinations: readonly GatewayDestination[];
  readonly policed: PolicedTargets;
  readonly dockerBridges: readonly string[];
  readonly hasHairpin: boolean;
  readonly filter: ClientFilter;
}

/**
 * `isGateway` is true if the destination is a gateway address. Undefined if no container gets the connection.
 */
export function portPath(
  { from, to, protocol, port }: PortConnection,
  isGateway: boolean,
  { targets, subnets, gatewayDestinations, policed, dockerBridges, hasHairpin, filter }: PortFacts,
): PortPath | undefined {
  const family = ipFamily(to);
  // The DNAT rule of a gateway address leads to the address from which this host sends to the network.
  const addresses = [undefined, ALL_ADDRESSES[family], isGateway ? routeSource(to) : to];
  for (const target of targets) {
    const published = target.published.find(
      (each) => each.protocol === protocol && each.hostPort === port && addresses.includes(each.hostIp),
    );
    if (published === undefined) continue;
    const next = { to: targetIp({ ips: target.ips, port }, family), protocol, port: published.port || port };
    const isMesh = next.to === MESH_IPS[ipFamily(next.to)];
    const { gateway } =
      gatewayDestinations.find(
        ({ ip, port: only }) =>
          ip === next.to && (only === undefined || (only.protocol === protocol && only.number === next.port)),
      ) ?? {};
    const isLoopback = ipKind(to) === 'loopback';
    if (!isGateway && !isLoopback && ipFamily(next.to) === family && isForwarding(family)) {
      if (gateway !== undefined && rtnetlink.localIps().includes(from))
        return { connection: { ...next, from: gateway }, isMesh };
      const isHairpin = subnets.some((subnet) => cidrContains(subnet, from));
      const isToItself = hasHairpin && from === next.to;
      if (isPoliced(policed, next) && !isToItself && (isHairpin || isOnBridge(dockerBridges, from)))
        return { connection: { ...next, from: STAND_INS[family] }, isMesh };
      const source = isMesh || family === 6 ? routeSource : masqueradeSource;
      return { connection: { ...next, from: isHairpin ? source(next.to) : from }, isMesh };
    }
    // Where the runtime has bound the port, the proxy gets only the loopback clients.
    const isHeld = (target.redirects ?? []).some(
      (each) => each.published === published && ipFamily(each.to.ip) === family,
    );
    if (!isLoopback && (isHeld || (published.isHeld === true && published.hostIp !== undefined))) continue;
    const client = { ip: from, localIp: to };
    const treatment = filter.treatmentOf(client, protocol, { ip: next.to, port: next.port });
    const proxy = treatment === 'denied' ? 'denies' : 'admits';
    const ownSource = isOwnClient(client, protocol) ? gateway : undefined;
    const source = treatment === 'as-outside' ? STAND_INS[ipFamily(next.to)] : ownSource;
    const { otherClients, ownClients } = LINK_ADDRESSES[ipFamily(next.to)];
    const proxySource = source && (treatment === 'as-outside' ? otherClients : ownClients);
    return { connection: { ...next, from: source ?? routeSource(next.to) }, isMesh, proxy, proxySource };
  }
  return undefined;
}

function isPoliced({ containers, meshPorts }: PolicedTargets, next: Omit<PortConnection, 'from'>): boolean {
  return (
    containers.includes(next.to) ||
    meshPorts.some(
      ({ ip, protocol, port }) => ip === next.to && protocol === next.protocol && port === next.port,
    )
  );
}

function isOnBridge(bridges: readonly string[], ip: string): boolean {
  const device = lookUpRoute({ to: ip })?.device;
  return device !== undefined && bridges.some((name) => interfaceIndex(name) === device);
}

function routeSource(to: string): string {
  return lookUpRoute({ to })?.source ?? ALL_ADDRESSES[ipFamily(to)];
}

/** The host link has no global IPv4 address, so MASQUERADE takes the first one of another interface. */
function masqueradeSource(to: string): string {
  return underlayAddresses(thisMachine).find(({ ip }) => ipFamily(ip) === 4)?.ip ?? routeSource(to);
}
