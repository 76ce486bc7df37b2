/**
 * Feeds the service manager's watchdog from the packet loop's heartbeat. If the loop hangs and replacing its
 * packet thread (agent/datapath/dataplane/supervisor/supervisor.ts, after ten seconds) does not help, the
 * notifications stop and the manager restarts the daemon.
 */

interface Watched {
  readonly watchdogMs: number | undefined;
  alive(): void;
}

const FEEDS_PER_PERIOD = 4;

/** Returns a function that stops the notifications. */
export function feedWatchdog(manager: Watched, heartbeatAgeMs: () => number): () => void {
  const { watchdogMs } = manager;
  if (watchdogMs === undefined) return () => undefined;
  const timer = setInterval(() => {
    if (heartbeatAgeMs() < watchdogMs / 2) manager.alive();
  }, watchdogMs / FEEDS_PER_PERIOD);
  return () => clearInterval(timer);
}
