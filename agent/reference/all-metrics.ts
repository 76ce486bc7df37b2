/** The metrics of all features, without a daemon, for the reference pages. */
import { dataplaneMetrics } from '../dataplane/metrics.ts';
import { clusterMetrics } from '../enrolment/metrics.ts';
import { forwardingMetrics } from '../forwarding/metrics.ts';
import { gossipMetrics } from '../gossip/metrics.ts';
import { ipamMetrics } from '../ipam/metrics.ts';
import type { Metric } from '../metrics/metric.ts';
import { namesMetrics } from '../names/metrics.ts';
import { portsMetrics } from '../ports/metrics.ts';
import { networkMetrics } from '../networks/metrics.ts';
import { linkMetrics } from '../peers/metrics.ts';
import { servicesMetrics } from '../services/metrics.ts';
import { memberMetrics, peerMetrics, transientDropMetrics } from '../status/metrics.ts';

/** Samples are only read during a scrape, so the metrics need no real data source here. */
const NOTHING = undefined as never;

export const METRICS: readonly Metric[] = [
  ...dataplaneMetrics(NOTHING),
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
