/** The metrics of all features, without a daemon, for the reference pages. */
import { dataplaneMetrics } from '../datapath/dataplane/metrics.ts';
import { fastPathMetrics } from '../datapath/fast-path/metrics.ts';
import { clusterMetrics } from '../cluster/enrolment/metrics.ts';
import { forwardingMetrics } from '../datapath/forwarding/metrics.ts';
import { gossipMetrics } from '../cluster/gossip/metrics.ts';
import { ipamMetrics } from '../overlay/ipam/metrics.ts';
import type { Metric } from '../platform/metrics/metric.ts';
import { namesMetrics } from '../overlay/names/metrics.ts';
import { portsMetrics } from '../overlay/ports/metrics.ts';
import { networkMetrics } from '../overlay/networks/metrics.ts';
import { linkMetrics } from '../cluster/peers/metrics.ts';
import { servicesMetrics } from '../overlay/services/metrics.ts';
import { memberMetrics, peerMetrics, transientDropMetrics } from '../inspect/status/metrics.ts';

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
  ...memberMetrics(NOTHING),
  ...gossipMetrics(NOTHING, NOTHING),
  ...clusterMetrics(NOTHING, NOTHING),
  ...peerMetrics(NOTHING),
  ...linkMetrics(NOTHING),
];
