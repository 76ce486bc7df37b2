/** Metrics of the fast path. */
import { counter, gauge } from '../../platform/metrics/metric.ts';
import type { Metric } from '../../platform/metrics/metric.ts';
import type { FlowCacheCounters } from '../dataplane/flow-cache.ts';

export function fastPathMetrics(read: () => FlowCacheCounters): Metric[] {
  return [
    counter(
      'fast_path_frames_total',
      'Frames that the kernel forwarded from the flow cache; the other frame counters include them',
      () => read().frames,
    ),
    counter(
      'fast_path_bytes_total',
      'Bytes of the frames that the kernel forwarded from the flow cache',
      () => read().bytes,
    ),
    gauge('fast_path_entries', 'Valid entries in the flow cache', () => read().entries),
    counter(
      'fast_path_entries_written_total',
      'Entries that the daemon wrote to the flow cache',
      () => read().written,
    ),
    counter(
      'fast_path_entries_refused_total',
      'Frames that got no cache entry, because the flow cache or the quota of their port was full',
      () => read().refused,
    ),
  ];
}
