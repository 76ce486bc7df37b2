/** Round trip of a 64-byte TCP ping-pong, one request outstanding: median and 99th percentile of one run. */

import { Service, run } from '../harness/command.ts';
import { pinned } from '../harness/pinning.ts';
import { loadProgram } from './load-program.ts';
import type { Metric, MetricSettings, Route } from './metric.ts';

export const ROUND_TRIP_PORT = '5302';
const BYTES = '64';
const PROBE_PAUSE_MS = '3';

export const roundTripMetric: Metric = {
  id: 'rtt',
  title: 'round trip',
  needsDaemon: false,
  async measure(subject, settings) {
    const { p50, p99 } = await runPingPong(subject, settings);
    return { 'rtt-p50': p50, 'rtt-p99': p99 };
  },
};

/**
 * Times in µs. `isProbe` is for a path under load. The requests are then paced, because back-to-back requests
 * would mostly sample the moments without a queue. Both ends also get the highest priority, so that they wait
 * for the network and not for a CPU.
 */
export async function runPingPong(
  route: Route,
  settings: MetricSettings,
  isProbe = false,
): Promise<{ p50: number; p99: number }> {
  const [from, to] = route.endpoints;
  const common = { port: ROUND_TRIP_PORT, bytes: BYTES, pause: isProbe ? PROBE_PAUSE_MS : '0' };
  const priority = isProbe ? ['nice', '-n', '-20'] : [];
  // Any address: the endpoint may be reached at one that is not its own.
  const serve = loadProgram('ping-pong', { role: 'server', at: '0.0.0.0', ...common, seconds: '0' });
  const server = new Service(to.netns, pinned(to, [...priority, ...serve]));
  try {
    await server.waitUntil(() => server.log().includes('ready\n'), 5_000);
    const seconds = String(settings.seconds);
    const client = loadProgram('ping-pong', { role: 'client', at: to.address, ...common, seconds });
    const timeoutMs = (settings.seconds + 20) * 1000;
    const text = await run(pinned(from, [...priority, ...client]), { netns: from.netns, timeoutMs });
    return JSON.parse(text) as { p50: number; p99: number };
  } finally {
    await server.stop();
  }
}
