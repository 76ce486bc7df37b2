/** Checks of the peers: unreachable hosts, blocked ports, missing sessions and clock offsets. */
import type { EchoStatus } from '../../../proto/tunnel/echo.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { downHostFix } from '../../cluster/peers/down-hosts.ts';
import { sessionCause } from '../../cluster/peers/session-causes.ts';
import { checkFastPaths } from './fast-path-checks.ts';
import { checkMissingRelay, separationFix, silentRouterFix } from './router-checks.ts';
import { isAcrossRouter, relayOf } from './schemas.ts';
import type { Peer } from './schemas.ts';
import {
  CAUSE,
  CUT_OFF,
  dataPortBlocked,
  hostDown,
  uplinkUnsteady,
} from '../../platform/base/findings/causes.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { NO_SERVER_FIX, ROUTER_OBSTACLE_FIX } from '../../platform/base/routers.ts';

/** The hybrid clock ignores clocks that are further ahead (proto/state/records/hlc.ts). */
const CLOCK_MAX_MS = 5_000;
const CLOCK_NOTABLE_MS = 1_000;

export interface PeerFacts {
  readonly peers: readonly Peer[];
  readonly echoes: readonly EchoStatus[];
  /** Hosts alive for a while whose gossip arrives by TCP only. */
  readonly tcpOnly: readonly string[];
  /** This host was late during its last probes, so their time-outs are no sign of a firewall. */
  readonly wasLate?: boolean;
  /** Names of encrypted networks that this host is attached to. */
  readonly encrypted: ReadonlySet<string>;
  readonly gossipPort: number;
  /** The gossip port of a peer. Nodes and other hosts have different ones. */
  readonly gossipPortOf?: (name: string) => number | undefined;
  readonly dataPort: number;
  readonly fastPathPort: number;
  /** The cluster admits hosts with tokens. */
  readonly isClosed?: boolean;
  /** Seeds are configured, so other hosts are expected. */
  readonly expectsPeers: boolean;
  /** IP addresses of all interfaces of this machine. */
  readonly ownIps: ReadonlySet<string>;
  /** The members at a private address that do not answer this host, which announces a public one. */
  readonly outOfReach?: readonly string[];
  /** Present if this host is behind a router. `hasRelay`: a reachable member is up and relays. */
  readonly router?: { readonly hasRelay: boolean } | undefined;
}

export function checkPeers(facts: PeerFacts): Finding[] {
  const echoes = new Map(facts.echoes.map((echo) => [echo.peer, echo]));
  const isBehindRouter = facts.router !== undefined;
  const separation = separationFix(facts.peers, isBehindRouter);
  const { wasLate = false } = facts;
  const tcpOnly = wasLate ? [] : facts.tcpOnly;
  const findings = facts.peers.flatMap((peer) => {
    // A refused host only looks down, and has a finding of its own.
    if (peer.incompatible !== undefined) return [];
    if (peer.state === 'dead' && peer.ephemeral === true) return [deadEphemeral(peer)];
    if (isAtPrivateAddress(peer, facts)) return [atPrivateAddress(peer, facts)];
    if (peer.state === 'dead') {
      if (facts.ownIps.has(peer.addr) && peer.behindRouter !== true) return [atOurAddress(peer)];
      const isAcross = (peer.behindRouter === true) !== isBehindRouter;
      if (isAcross && separation !== undefined) return [{ ...dead(peer), cure: separation }];
      return [facts.isClosed === true ? deadMember(peer) : dead(peer)];
    }
    if (peer.state !== 'alive') return [];
    return [
      ...echoFindings(peer, echoes.get(peer.name), facts),
      ...sessionFindings(peer, facts.encrypted),
      // Gossip crosses a router in one TCP connection.
      ...(tcpOnly.includes(peer.name) && !isAcrossRouter(peer)
        ? [udpGossipShut(peer, facts.gossipPortOf?.(peer.name) ?? facts.gossipPort, facts.peers)]
        : []),
    ];
  });
  const judged = facts.peers.filter((peer) => !wasLate || peer.fastPathProblem?.cause !== 'no-response');
  findings.push(...checkFastPaths(judged, facts.fastPathPort));
  if (facts.router?.hasRelay === false) findings.push(...checkMissingRelay(facts.peers));
  // A server without containers leaves when it stops, and is then not listed as down.
  if (isBehindRouter && facts.peers.every(({ behindRouter, state }) => behindRouter || state === 'left'))
    findings.push(NO_SERVER);
  // A host that is cut off sees faults in every peer, and the peers are fine.
  const ofPeers = findings.map((each) => ({
    ...each,
    possibleCauses: [...CUT_OFF, ...(each.possibleCauses ?? [])],
  }));
  return [...ofPeers, ...checkAlone(facts, separation)];
}

/**
 * If all of several hosts seem to be down, the fault is probably at this host, and removing them would break
 * their cluster.
 */
function checkAlone(facts: PeerFacts, separation: string | undefined): Finding[] {
  const { peers, expectsPeers, gossipPort, router } = facts;
  if (peers.some(({ state }) => state === 'alive' || state === 'suspect')) return [];
  // Behind a router, the loss of one reachable member explains the loss of the hosts behind other routers.
  const isExplained = (peer: Peer): boolean =>
    peer.incompatible !== undefined ||
    isAtPrivateAddress(peer, facts) ||
    (router !== undefined && peer.behindRouter === true);
  const down = peers.filter(
    (peer) => peer.state === 'dead' && peer.ephemeral !== true && !isExplained(peer),
  ).length;
  const finding = { check: 'peer', severity: 'error' } as const;
  const ports = `UDP and TCP ${gossipPort}`;
  if (down > 1)
    return [
      {
        ...finding,
        id: CAUSE.alone,
        what: `no other host is reachable: ${down} hosts are down, or this host is cut off from them`,
        cure: `Check the network of this host, that ${router === undefined ? `${ports} are open in both directions` : `TCP ${gossipPort} is open on the hosts with a public address`}, and that overlayd runs on the other hosts. Remove no host until you know that it is permanently gone.${separation === undefined ? '' : ` ${separation}`}`,
        possibleCauses: [...CUT_OFF, CAUSE.refused, CAUSE.gossipFirewall],
      },
    ];
  if (!expectsPeers) return [];
  return [
    {
      ...finding,
      what: 'no other host is reachable, although seeds are configured',
      cure: `The seeds accept TCP connections. Run "overlayd doctor" there, and check that ${ports} pass in both directions.`,
      id: CAUSE.noPeer,
      possibleCauses: [...CUT_OFF, CAUSE.refused, CAUSE.anyHostDown, CAUSE.noSeed],
    },
  ];
}

const NO_SERVER: Finding = {
  check: 'router',
  id: CAUSE.noServer,
  severity: 'warn',
  what: 'this host is behind a router, and no member with a public address is up',
  cure: NO_SERVER_FIX,
};

const dead = ({ name, addr, downSince, behindRouter, routerPath }: Peer): Finding => ({
  check: 'peer',
  id: hostDown(name),
  possibleCauses: [
    CAUSE.alone,
    CAUSE.refused,
    CAUSE.gossipFirewall,
    ...(behindRouter ? [] : [uplinkUnsteady(name)]),
    ...(behindRouter && routerPath !== 'lan' ? [CAUSE.noRelay] : []),
  ],
  severity: 'warn',
  what: `${name} (${addr}) is down${downSince === undefined ? '' : ` since ${downSince}`}: it is stopped or cannot be reached`,
  cure: downSince === undefined ? 'Check that the host is up.' : downHostFix(name),
});

/** A reinstalled host runs, and still counts as down. */
function deadMember(peer: Peer): Finding {
  const finding = dead(peer);
  if (peer.downSince === undefined) return finding;

  const invite = `"overlayd invite --replace ${peer.name}${peer.role === 'worker' ? ' --worker' : ''}"`;
  const reinstalled = `If it was reinstalled, keep this host in its cluster, and join ${peer.name} with a token from ${invite} on an administrator.`;
  return { ...finding, cure: `${finding.cure} ${reinstalled}` };
}

/** An instance that has ended is no fault, and this host may have taken over its address. */
const deadEphemeral = (peer: Peer): Finding => ({
  ...dead(peer),
  severity: 'info',
  cure: `${peer.name} is ephemeral, so it is removed automatically unless it returns.`,
});

const isAtPrivateAddress = ({ name, addr }: Peer, { outOfReach = [], ownIps }: PeerFacts): boolean =>
  outOfReach.includes(name) && !ownIps.has(addr);

const atPrivateAddress = ({ name, addr, state, downSince }: Peer, facts: PeerFacts): Finding => ({
  check: 'peer',
  id: hostDown(name),
  possibleCauses: [CAUSE.refused],
  severity: state === 'dead' ? 'warn' : 'error',
  what: `${name} does not answer at ${addr}${downSince === undefined ? '' : ` since ${downSince}`}: it announces a private address, which this host may be unable to reach`,
  cure: `If ${name} is behind a router, ${ROUTER_OBSTACLE_FIX}. Otherwise: ${state === 'dead' ? downHostFix(name) : `Check that this host has a route to ${addr}, and that UDP ${facts.gossipPortOf?.(name) ?? facts.gossipPort} and ${facts.dataPort} pass in both directions.`}`,
});

const atOurAddress = ({ name, addr, downSince }: Peer): Finding => ({
  check: 'address',
  id: hostDown(name),
  severity: 'error',
  what: `${name} announces ${addr}, which is an address of this host too, so it cannot be reached there`,
  cure: `On ${name}, change the setting "advertise-addr" to the address at which this host reaches it, and restart overlayd. If it is behind another router, ${ROUTER_OBSTACLE_FIX}.${downSince === undefined ? '' : ` If this host has replaced it, remove it with "overlayd peers rm ${name}".`}`,
});

const udpGossipShut = ({ name, addr }: Peer, port: number, peers: readonly Peer[]): Finding => ({
  check: 'gossip-port',
  possibleCauses: [CAUSE.gossipFirewall],
  severity: 'error',
  what: `gossip with ${name} (${addr}) works only over TCP: UDP ${port} is blocked on the path`,
  cure: `Open UDP ${port} between the hosts, in both directions.${peers.some(({ behindRouter }) => behindRouter) ? ' If a home router already forwards that port, restart the router, which may have mapped it to another host.' : ''}`,
});

function echoFindings(peer: Peer, echo: EchoStatus | undefined, { dataPort, echoes }: PeerFacts): Finding[] {
  if (echo === undefined) return [];
  const { name } = peer;
  const relay = relayOf(peer);
  const severity = relay === undefined ? 'error' : 'warn';
  const where = formatHostPort(echo.addr.ip, echo.addr.port);
  const id = dataPortBlocked(name);
  const findings: Finding[] = [];
  if (peer.routerPath === 'router' && peer.blocked !== undefined) {
    findings.push({
      check: 'data-port',
      id,
      severity,
      what: `datagrams to ${name} (${peer.addr}) get no answer through the router: ${relay === undefined ? 'no traffic passes' : `traffic goes through ${relay}`}`,
      cure: silentRouterFix(echo, echoes, dataPort),
      possibleCauses: [CAUSE.anyFirewall, uplinkUnsteady(name)],
    });
  } else if (echo.state === 'silent') {
    const received = echo.receivedMs !== undefined && echo.receivedMs < RECEIVED_LATELY_MS;
    findings.push({
      check: 'data-port',
      id,
      severity,
      what: `UDP ${echo.addr.port} of ${name} (${where}) does not answer${received ? ', though its own datagrams arrive here' : ''}: ${relay === undefined ? 'no traffic passes' : `traffic goes through ${relay}`}`,
      cure: `Open UDP ${echo.addr.port} to ${echo.addr.ip} in firewalls and security groups.`,
      possibleCauses: [CAUSE.anyFirewall],
    });
  } else if (echo.state === 'shut-here') {
    findings.push({
      check: 'data-port',
      id,
      severity,
      what: `${name} (${where}) answers, but its own datagrams do not reach UDP ${dataPort} of this host${relay === undefined ? '' : `: traffic goes through ${relay}`}`,
      cure: `Open UDP ${dataPort} for incoming datagrams in the firewall and security group of this host.`,
      possibleCauses: [CAUSE.anyFirewall],
    });
  }
  return [...findings, ...clockFindings(name, echo)];
}

const RECEIVED_LATELY_MS = 60_000;

function clockFindings(name: string, { clockAheadMs, rttMs = 0 }: EchoStatus): Finding[] {
  if (clockAheadMs === undefined) return [];
  const off = Math.abs(clockAheadMs) - rttMs / 2;
  if (off < CLOCK_NOTABLE_MS) return [];
  const seconds = (Math.abs(clockAheadMs) / 1_000).toFixed(1);
  return [
    {
      check: 'clock',
      severity: off > CLOCK_MAX_MS ? 'warn' : 'info',
      what: `the clock of ${name} is ${seconds} s ${clockAheadMs > 0 ? 'ahead of' : 'behind'} that of this host`,
      cure: 'Run a time service (chrony, systemd-timesyncd) on both. Clocks decide which of two competing claims wins.',
    },
  ];
}

function sessionFindings(peer: Peer, encrypted: ReadonlySet<string>): Finding[] {
  const { name, sealed, session, networks } = peer;
  const shared = networks.filter((network) => encrypted.has(network));
  if (shared.length === 0) return [];
  const of = `on ${shared.map((network) => `"${network}"`).join(', ')}`;
  if (sealed && session?.state === 'silent') {
    return [
      {
        check: 'session',
        severity: 'warn',
        what: `the encrypted session with ${name} receives no traffic; the other host may have lost the session`,
        cure: 'A new session is being set up. If this persists, check the log of the other host.',
      },
    ];
  }
  if (sealed) return [];
  const error = session?.error;
  if (session === undefined || error === undefined) {
    return [
      {
        check: 'session',
        severity: session === undefined ? 'warn' : 'info',
        what: `no encrypted session with ${name} ${of} yet${session === undefined ? ': its identity or address is not known' : ', the handshake is in progress'}`,
        cure: 'Check again in a few seconds. Until then, traffic to it is dropped, never sent unencrypted.',
      },
    ];
  }
  const [why, fix] = sessionCause(error, peer.name, isAcrossRouter(peer));
  return [
    {
      check: 'session',
      severity: 'error',
      what: `no encrypted session with ${name}, so no traffic ${of}: ${why}`,
      cure: fix,
      possibleCauses:
        peer.routerPath === 'relay'
          ? [CAUSE.noRelay, CAUSE.anyDataPort]
          : [dataPortBlocked(name), uplinkUnsteady(name), CAUSE.anyFirewall],
    },
  ];
}

/** Hosts whose path MTU is below that of our interface. overlayd compensates, at a cost in throughput. */
export function checkPathMtus(
  peers: readonly Pick<Peer, 'name' | 'state' | 'pathMtu'>[],
  underlayMtu: number,
): Finding[] {
  return peers.flatMap(({ name, state, pathMtu }): Finding[] => {
    if (state !== 'alive' || pathMtu === undefined || pathMtu >= underlayMtu) return [];
    return [
      {
        check: 'path-mtu',
        severity: 'info',
        what: `the path to ${name} carries packets of at most ${pathMtu} bytes, but the underlay interface here sends ${underlayMtu}`,
        cure: 'Traffic still passes: TCP segments are made smaller, and other senders get ICMP errors. Set that MTU on the interface, or fix the path between the hosts.',
      },
    ];
  });
}
