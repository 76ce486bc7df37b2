const PER_HOST_MS = 20;
const MAX_MS = 2_000;

/** How long work that reads all hosts collects their changes, if nothing on this host waits for it. */
export const burstMs = (hosts: number): number => Math.min(hosts * PER_HOST_MS, MAX_MS);
