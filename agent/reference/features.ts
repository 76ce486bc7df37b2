/** What each feature brings to the API and to the metrics, without a daemon: for the reference pages. */
import type { RouteSpec } from '../api/route.ts';
import { dataplaneMetrics } from '../dataplane/metrics.ts';
import { doctorApi } from '../doctor/api.ts';
import { forwardingMetrics } from '../forwarding/metrics.ts';
import { gossipApi } from '../gossip/api.ts';
import { gossipMetrics } from '../gossip/metrics.ts';
import { identityApi } from '../identity/api.ts';
import { ipamApi } from '../ipam/api.ts';
import { ipamMetrics } from '../ipam/metrics.ts';
import { keyringApi } from '../keyring/api.ts';
import type { Metric } from '../metrics/metric.ts';
import { namesMetrics } from '../names/metrics.ts';
import { portsApi } from '../ports/api.ts';
import { portsMetrics } from '../ports/metrics.ts';
import { networksApi } from '../networks/api.ts';
import { networkMetrics } from '../networks/metrics.ts';
import { linkMetrics } from '../peers/metrics.ts';
import { configApi } from '../run/config-api.ts';
import { servicesApi } from '../services/api.ts';
import { servicesMetrics } from '../services/metrics.ts';
import { statusApi } from '../status/api.ts';
import { peerMetrics } from '../status/metrics.ts';

const APIS = [
  statusApi,
  networksApi,
  servicesApi,
  ipamApi,
  gossipApi,
  keyringApi,
  identityApi,
  portsApi,
  doctorApi,
  configApi,
];

export const ROUTE_SPECS = APIS.flatMap((api) => Object.values<RouteSpec>(api as Record<string, RouteSpec>));

/** Samples are read at a scrape only, so there is nothing to read them from. */
const NOTHING = undefined as never;

export const METRICS: readonly Metric[] = [
  ...dataplaneMetrics(NOTHING),
  ...forwardingMetrics(NOTHING),
  ...networkMetrics(NOTHING),
  ...ipamMetrics(NOTHING),
  ...namesMetrics(NOTHING),
  ...servicesMetrics(NOTHING),
  ...portsMetrics(NOTHING),
  ...gossipMetrics(NOTHING, NOTHING),
  ...peerMetrics(NOTHING),
  ...linkMetrics(NOTHING),
];
