/** Follows the addresses of this host's interfaces in the kernel, for policy and egress hosts (hosts.ts). */
import { everySeconds } from '../../platform/base/beat.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { unwatchAll } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { monitorNetlink } from '../../platform/io/netlink/netlink-monitor.ts';
import { rtnetlink } from '../../platform/io/netlink/rtnetlink.ts';

/** Each veth pair and TAP may bring an address, and reading all of them takes time. */
const DELAY_MS = 200;
const RETRY_MS = 1_000;
/** The kernel may have refused the subscription. */
const AUDIT_SECONDS = 600;

/**
 * Calls the listener with the addresses in CIDR notation, at once and whenever they may have changed. A
 * failed reading is repeated, and the listener is not called for it.
 */
export function watchOwnAddresses(
  listener: (cidrs: readonly string[]) => void,
  log: Pick<Log, 'warn'>,
): Unwatch {
  let isFailing = false;
  const reading = new CoalescedTask(read, { delayMs: DELAY_MS });

  function read(): void {
    let cidrs: string[];
    try {
      cidrs = rtnetlink.localCidrs();
    } catch (err) {
      if (!isFailing)
        log.warn(
          { err },
          "this host's addresses cannot be read for network policy and egress routes; retrying",
        );
      isFailing = true;
      return reading.schedule(RETRY_MS);
    }

    isFailing = false;
    listener(cidrs);
  }

  const unwatch = unwatchAll(
    monitorNetlink(['addresses'], () => reading.schedule()).unwatch,
    everySeconds(AUDIT_SECONDS, () => reading.schedule()),
    () => void reading.close(),
  );
  read();
  return unwatch;
}
