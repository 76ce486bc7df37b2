/** Metrics of the other hosts, and of transient drops, which do not indicate a problem. */
import { by, counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import { countByState } from './peer-view.ts';
import type { Peer } from './schemas.ts';

export function memberMetrics(peers: () => readonly Pick<Peer, 'state' | 'ephemeral'>[]): Metric[] {
  return [
    gauge('members', 'Hosts of the cluster, by state', ['state'], () =>
      by('state', Object.entries(countByState(peers()))),
    ),
    gauge('ephemeral_members', 'The ephemeral hosts among overlayd_members', ['state'], () =>
      by('state', Object.entries(countByState(peers().filter(({ ephemeral }) => ephemeral)))),
    ),
  ];
}

export function transientDropMetrics(drops: () => Record<string, number>): Metric[] {
  const help = 'The drops that occurred in short bursts, for example when a host or container starts';
  return [counter('transient_drops_total', help, ['reason'], () => by('reason', Object.entries(drops())))];
}

export function peerMetrics(peers: () => readonly Peer[]): Metric[] {
  const ofPeers = (read: (peer: Peer) => number | undefined) => () =>
    by(
      'peer',
      peers().flatMap((peer) => {
        const value = read(peer);
        return value === undefined ? [] : [[peer.name, value] as const];
      }),
    );
  return [
    gauge(
      'peer_rtt_seconds',
      'Round-trip time to a host',
      ['peer'],
      ofPeers(({ rttMs }) => rttMs && rttMs / 1_000),
    ),
    gauge(
      'path_mtu_bytes',
      'Largest underlay packet that reaches a host unfragmented',
      ['peer'],
      ofPeers(({ pathMtu }) => pathMtu),
    ),
    gauge(
      'peer_loss_ratio',
      'Share of recent path probes to a host that were lost, without a single outage that has ended',
      ['peer'],
      ofPeers(({ loss }) => loss),
    ),
    gauge(
      'peer_down_since_timestamp_seconds',
      'Unix time since which a host is down; absent for other hosts',
      ['peer'],
      ofPeers(({ downSince }) => (downSince === undefined ? undefined : Date.parse(downSince) / 1_000)),
    ),
    gauge(
      'peer_blocked',
      '1 for a host with which no traffic passes because a data port is blocked; absent for other hosts',
      ['peer'],
      ofPeers(({ blocked, path }) => (blocked !== undefined && path === 'direct' ? 1 : undefined)),
    ),
  ];
}
