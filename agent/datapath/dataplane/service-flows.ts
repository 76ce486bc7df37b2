/**
 * Reads the connection counts of services. Open connections come from the shared flow table, and totals are summed over
 * workers.
 */
import { monotonicMs } from '../../platform/base/clock.ts';
import { constant, readU64 } from './core.ts';
import type { Core } from './core.ts';
import type { ServiceFlows } from './dataplane.ts';

/** Results are cached for this long, because counting many connections takes several milliseconds. */
const CACHE_MS = 1000;
const NETWORK_AT = 16;

export class ServiceFlowsReader {
  #flows: ReadonlyMap<number, ServiceFlows> = new Map();
  #readAt = -Infinity;

  read(cores: readonly Core[], now = monotonicMs()): ReadonlyMap<number, ServiceFlows> {
    if (now - this.#readAt < CACHE_MS) return this.#flows;
    this.#readAt = now;
    const flows = new Map<number, ServiceFlows>();
    for (const [worker, { exports, constants, view }] of cores.entries()) {
      const at = (name: string): number => constant(constants, name);
      if (worker === 0) exports.countFlows();
      const services = view.getUint32(at('STATE_SERVICES'), true);
      for (let service = 0; service < services; service++) {
        const row = at('SERVICE_BASE') + service * at('SERVICE_SIZE');
        if (view.getUint32(row + NETWORK_AT, true) === 0) continue;
        const before = flows.get(service) ?? {
          open: view.getUint32(row + at('SERVICE_OPEN'), true),
          total: 0,
        };
        flows.set(service, { ...before, total: before.total + readU64(view, row + at('SERVICE_FLOWS')) });
      }
    }
    this.#flows = flows;
    return flows;
  }
}
