/** Metrics of path MTU discovery, relays and encrypted sessions. */
import type { TunnelStatus } from '../../../proto/tunnel/interface.ts';
import { by, counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';

export interface LinkSources {
  /** proto/pmtu/paths.ts lists the keys. */
  pathProbes(): ReadonlyMap<string, number>;
  sessions(): readonly TunnelStatus[];
  /** The rekeys of all sessions since the start, including closed ones. */
  rekeys(): number;
  /** The number of hosts that are reached through a relay. */
  relayedPeers(): number;
  /** proto/relay/routes.ts lists the keys. */
  relayProbes(): ReadonlyMap<string, number>;
}

export function linkMetrics(links: LinkSources): Metric[] {
  return [
    counter('path_probes_total', 'Path probes and answers, by outcome', ['event'], () =>
      by('event', links.pathProbes()),
    ),
    gauge(
      'sealed_sessions',
      'Encrypted sessions with other hosts',
      () => links.sessions().filter(({ ageMs }) => ageMs !== undefined).length,
    ),
    gauge(
      'relayed_peers',
      'Hosts reached through a relay, except those that need one because both hosts are behind routers',
      () => links.relayedPeers(),
    ),
    counter('relay_probes_total', 'Probes of direct paths and relays, by outcome', ['event'], () =>
      by('event', links.relayProbes()),
    ),
    counter('rekeys_total', 'Encrypted sessions renewed', () => links.rekeys()),
  ];
}
