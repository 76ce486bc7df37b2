/** Frames between this host and the others, and drops, from the metrics of the packet core. */
import { monotonicMs } from '../../platform/base/clock.ts';
import { splitDrops } from '../../platform/base/harmless-drops.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import type { Traffic } from './view.ts';

/** Reads only the needed counters, because some gauges are reset by each scrape. */
export function trafficOf(metrics: readonly Metric[]): Traffic {
  const values = (name: string): Record<string, number> => {
    const samples = metrics.find((metric) => metric.name === name)?.samples() ?? [];
    return Object.fromEntries(
      Array.from(samples, ([labels, value]) => [Object.values(labels)[0] ?? '', value]),
    );
  };
  const [bytes, frames] = [values('bytes_total'), values('frames_total')];
  return {
    atMs: Math.round(monotonicMs()),
    sentBytes: bytes['to_tunnel'] ?? 0,
    receivedBytes: bytes['from_tunnel'] ?? 0,
    sentFrames: frames['to_tunnel'] ?? 0,
    receivedFrames: frames['from_tunnel'] ?? 0,
    drops: splitDrops(values('drops_total'), values('transient_drops_total')).problems,
  };
}
