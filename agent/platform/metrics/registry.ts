/** Renders the metrics of all features and prom-client's process metrics as exposition text. */
import { Counter, Gauge, Registry, collectDefaultMetrics } from 'prom-client';
import { VERSION } from '../base/version.ts';
import { gauge } from './metric.ts';
import type { Metric } from './metric.ts';

/** The default of 10 ms would wake an idle daemon a hundred times a second. */
const EVENT_LOOP_PRECISION_MS = 1_000;

export const PREFIX = 'overlayd_';

export const BUILD_INFO = gauge(
  'build_info',
  'Always 1; the labels contain the version and the node name',
  ['version', 'node'],
  () => [[{ version: VERSION, node: process.version }, 1]],
);

export class Metrics {
  readonly #registry = new Registry();
  readonly #ours: { readonly metric: Metric; readonly copy: Counter | Gauge }[] = [];

  constructor() {
    const register = this.#registry;
    collectDefaultMetrics({ register, eventLoopMonitoringPrecision: EVENT_LOOP_PRECISION_MS });
    this.add([BUILD_INFO]);
  }

  get contentType(): string {
    return this.#registry.contentType;
  }

  add(metrics: readonly Metric[]): void {
    for (const metric of metrics) {
      const { type, name, help, labels } = metric;
      const options = { name: PREFIX + name, help, labelNames: [...labels], registers: [this.#registry] };
      const copy = type === 'counter' ? new Counter(options) : new Gauge(options);
      this.#ours.push({ metric, copy });
    }
  }

  /** Reads all samples again, so that series of removed objects disappear. */
  render(): Promise<string> {
    for (const { metric, copy } of this.#ours) {
      copy.reset();
      for (const [labels, value] of metric.samples()) copy.inc(labels, value);
    }
    return this.#registry.metrics();
  }
}
