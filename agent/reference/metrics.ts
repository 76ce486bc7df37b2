/** docs/reference/metrics.md: all metrics of the daemon's own. */
import type { Metric } from '../platform/metrics/metric.ts';
import { BUILD_INFO, PREFIX } from '../platform/metrics/registry.ts';
import { dataplaneMetrics } from '../datapath/dataplane/metrics.ts';
import { fastPathMetrics } from '../datapath/fast-path/metrics.ts';
import { clusterMetrics } from '../cluster/enrolment/metrics.ts';
import { forwardingMetrics } from '../datapath/forwarding/metrics.ts';
import { gossipMetrics, latenessMetrics } from '../cluster/gossip/metrics.ts';
import { ipamMetrics } from '../overlay/ipam/metrics.ts';
import { namesMetrics } from '../overlay/names/metrics.ts';
import { portsMetrics } from '../overlay/ports/metrics.ts';
import { networkMetrics } from '../overlay/networks/metrics.ts';
import { linkMetrics } from '../cluster/peers/metrics.ts';
import { ephemeralMetrics } from '../overlay/removal/ephemeral-metrics.ts';
import { servicesMetrics } from '../overlay/services/metrics.ts';
import { flowsMetrics } from '../inspect/flows/metrics.ts';
import { kubernetesMetrics } from '../runtimes/kubernetes/metrics.ts';
import { memberMetrics, peerMetrics, transientDropMetrics } from '../inspect/status/metrics.ts';
import { code, table } from './markdown.ts';

// The metrics of all features, without a daemon, for the reference pages.

/** Samples are only read during a scrape, so the metrics need no real data source here. */
const NOTHING = undefined as never;

export const METRICS: readonly Metric[] = [
  ...dataplaneMetrics(NOTHING),
  ...fastPathMetrics(NOTHING),
  ...transientDropMetrics(NOTHING),
  ...forwardingMetrics(NOTHING),
  ...networkMetrics(NOTHING),
  ...ipamMetrics(NOTHING),
  ...namesMetrics(NOTHING),
  ...servicesMetrics(NOTHING),
  ...portsMetrics(NOTHING),
  ...flowsMetrics(NOTHING),
  ...memberMetrics(NOTHING),
  ...gossipMetrics(NOTHING, NOTHING),
  ...latenessMetrics(NOTHING),
  ...clusterMetrics(NOTHING, NOTHING),
  ...ephemeralMetrics(NOTHING),
  ...peerMetrics(NOTHING),
  ...linkMetrics(NOTHING),
  ...kubernetesMetrics(NOTHING),
];

/** Metrics of internal mechanisms, which the page lists only by name. */
const DIAGNOSTIC =
  /^(gossip_|state_(?!divergences)|enrolment_|table_|fast_path_entries|addresses_(record|unowned)|(path|relay)_probes|cluster_checkpoint|kubernetes_keeper)/;

const seriesOf = ({ name, labels }: Pick<Metric, 'name' | 'labels'>): string =>
  code(PREFIX + name + (labels.length === 0 ? '' : `{${labels.join(',')}}`));

export function metricsPage(): string {
  const described = [BUILD_INFO, ...METRICS].filter(({ name }) => !DIAGNOSTIC.test(name));
  const diagnostic = METRICS.filter(({ name }) => DIAGNOSTIC.test(name));
  return [
    '# Metrics',
    'The daemon serves these metrics on `http://127.0.0.1:9472/metrics`, together with the `process_` and `nodejs_` metrics of prom-client. In the table, names that end in `_total` are counters, and the others are gauges.',
    table(
      ['Metric and labels', 'Meaning'],
      described.map((metric) => [seriesOf(metric), metric.help]),
    ),
    'Every received frame is counted in either `overlayd_verdicts_total` or `overlayd_drops_total`. ' +
      '[Dropped frames](drop-reasons.md) explains the reasons.',
    `These further metrics help with bug reports, and have their descriptions in ${code('/metrics')}: ${diagnostic.map(seriesOf).join(', ')}.`,
    '## Prometheus and Grafana',
    [
      '```yaml',
      'scrape_configs:',
      '  - job_name: overlayd',
      '    static_configs:',
      "      - targets: ['192.0.2.10:9472', '192.0.2.11:9472']",
      '```',
    ].join('\n'),
    'Each host must serve its metrics at an address that Prometheus reaches, for example `metrics-addr: 192.0.2.10:9472`. Check [what others see there](status-page.md#who-sees-what).',
    'Add [overlayd.rules.yml](../../packaging/prometheus/overlayd.rules.yml) to the `rule_files` of Prometheus. Its alerts report hosts that are down or [overloaded](../guides/monitoring.md#stalls-and-late-hosts), clusters that are split, ' +
      'dropped frames, lossy or relayed paths, services without backends, and networks short of addresses. For a dashboard, import [overlayd.json](../../packaging/grafana/overlayd.json) in Grafana.',
  ].join('\n\n');
}
