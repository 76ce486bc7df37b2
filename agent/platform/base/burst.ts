const PER_HOST_MS = 20;
const MAX_MS = 2_000;

/** How long work that reads all hosts collects their changes, if nothing on this host waits for it. */
export const burstMs = (hosts: number): number => Math.min(hosts * PER_HOST_MS, MAX_MS);

/**
 * The pause after repeated work, which limits its share of the main thread. A longer duration than MAX_MS
 * comes from a stall of the host, and says nothing about the work.
 */
export const pauseAfterMs = (tookMs: number, factor: number): number => factor * Math.min(tookMs, MAX_MS);
