/** Findings about the hosts on the other side of a port-translating router. */
import { isStandIn } from '../../../proto/stand-in.ts';
import type { EchoStatus } from '../../../proto/tunnel/echo.ts';
import { CAUSE, CUT_OFF, hostDown } from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import { NO_RELAY_FIX, NO_SERVER_FIX, routerPortFix, unencryptedFix } from '../../platform/base/routers.ts';
import { isAcrossRouter } from './schemas.ts';
import type { Peer } from './schemas.ts';

const NAMES_SHOWN = 8;

export interface UnencryptedNetwork {
  readonly name: string;
  /** The hosts that have containers on the network. */
  readonly hosts: ReadonlySet<string>;
  readonly hasMeshPort: boolean;
  /** The hosts that the option `egress-via` names. */
  readonly egressHosts?: readonly string[];
}

/** The advice for a peer across a router that answers no echo. `all` has the echoes of all peers. */
export function silentRouterFix(echo: EchoStatus, all: readonly EchoStatus[], dataPort: number): string {
  const { peer, addr, rttMs } = echo;
  const isHere = isStandIn(addr.ip);
  const witness = all.find((each) => isHere && isStandIn(each.addr.ip) && each.state === 'open');
  if (witness !== undefined)
    return `UDP ${dataPort} of this host is open for ${witness.peer}, which is behind a router too. Run "overlayd doctor" on ${peer}, and check that its router passes outgoing UDP, and that no firewall rule excludes its address.`;

  const earlier =
    'This path has worked before. Unless a firewall has changed, wait a minute, and then restart the router. ';
  return `${rttMs === undefined ? '' : earlier}${routerPortFix(peer, addr, dataPort)}`;
}

/**
 * The advice if all members on the other side of the router are down. A server cannot call a host behind a
 * router, so neither side finds the other after the server has moved.
 */
export function separationFix(peers: readonly Peer[], isBehindRouter: boolean): string | undefined {
  const across = peers.filter(({ behindRouter = false }) => behindRouter !== isBehindRouter);
  if (across.some(({ state }) => state === 'alive' || state === 'suspect')) return undefined;

  if (isBehindRouter) return NO_SERVER_FIX;
  return across.some(({ state }) => state === 'dead')
    ? 'If this host has a new address or has replaced a server, the hosts behind routers do not find it by themselves: see "Move a host" and "Replace the only server" in docs/guides/cluster.md. Otherwise start them.'
    : undefined;
}

/**
 * Every host is an ingress host of a mesh port, so such a network needs containers on only one side. So does
 * a network whose egress host is on the other side.
 */
export function checkUnencrypted(
  self: string,
  peers: readonly Peer[],
  networks: readonly UnencryptedNetwork[],
): Finding[] {
  const across = peers.filter((peer) => isAcrossRouter(peer) && peer.state === 'alive');

  return networks.flatMap(({ name, hosts, hasMeshPort, egressHosts = [] }): Finding[] => {
    const sendsTo = (from: string, to: string): boolean =>
      hosts.has(from) && (hosts.has(to) || hasMeshPort || egressHosts.includes(to));
    const cutOff = across
      .map((peer) => peer.name)
      .filter((peer) => sendsTo(self, peer) || sendsTo(peer, self));
    if (cutOff.length === 0) return [];
    return [
      {
        check: 'router',
        severity: 'error',
        what: `network "${name}" carries no traffic between this host and ${listed(cutOff.sort(), NAMES_SHOWN)}: it is not encrypted, and only encrypted traffic crosses a router (drop reason router-unencrypted)`,
        cure: unencryptedFix(name),
      },
    ];
  });
}

/**
 * For a host behind a router, if no reachable member relays. A peer without a known path is down, and may be
 * behind any router.
 */
export function checkMissingRelay(peers: readonly Peer[]): Finding[] {
  const names = peers
    .filter(
      ({ behindRouter, routerPath = 'relay', state }) =>
        behindRouter && routerPath === 'relay' && state !== 'left',
    )
    .map(({ name }) => name);
  if (names.length === 0) return [];

  const reachable = peers.filter(({ behindRouter }) => behindRouter !== true);
  return [
    {
      check: 'router',
      severity: 'error',
      id: CAUSE.noRelay,
      possibleCauses: [...CUT_OFF, CAUSE.noServer, ...reachable.map(({ name }) => hostDown(name))],
      what: `no member relays between this host and the hosts behind other routers (${listed(names.sort(), NAMES_SHOWN)}), so no traffic passes`,
      cure: NO_RELAY_FIX,
    },
  ];
}
