/**
 * UDP hole punching (RFC 5128 §3.3), for a host behind a stateful firewall that admits only replies.
 *
 * Hosts send to a data port from other ports than their own data port, so a firewall does not take their
 * datagrams for replies. Each host announces these source ports. If a peer's datagrams do not arrive, this
 * host sends one byte from its data port to each of them every 10 s. The firewall then accepts the peer's
 * datagrams as replies.
 */
import { decodeMeta } from '../../../proto/swim/meta.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import type { EchoDriver } from './echo-driver.ts';
import type { DriverParts } from './peer-driver.ts';

/** Firewalls forget a flow without replies after about 30 s. */
const REPEAT_MS = 10_000;
/** The most ports of a peer that are used, whatever it announces. */
const PORTS_MAX = 48;
const PRIVILEGED_PORTS = 1_024;
const BYTE = new Uint8Array(1);

/**
 * Announces the source ports of the data path, and `driverPorts`, those of the main thread. Returns true if
 * they have changed.
 */
export function announceSourcePorts(
  { gossip, dataplane }: DriverParts,
  driverPorts: readonly number[],
): boolean {
  return gossip.setSourcePorts([...dataplane.sourcePorts(), ...driverPorts]);
}

export function punchHoles({ gossip, dataplane, reconciler }: DriverParts, echo: EchoDriver): Unwatch {
  /** The next time to send, for each peer whose datagrams have ever failed to arrive. */
  const dueMs = new Map<string, number>();
  const portsOf = (peer: string): readonly number[] => {
    const member = gossip.swim.member(peer);
    const ports = (member && decodeMeta(member.meta)?.sourcePorts) ?? [];
    return ports.slice(0, PORTS_MAX).filter((port) => port >= PRIVILEGED_PORTS);
  };
  const punch = (): void => {
    const now = monotonicMs();
    const echoes = echo.status();
    for (const { peer, addr, state } of echoes) {
      if (reconciler.view.peerWith(addr)?.isAcrossRouter === true) continue;
      if (now < (dueMs.get(peer) ?? (state === 'silent' || state === 'shut-here' ? now : Infinity))) continue;
      dueMs.set(peer, now + REPEAT_MS);
      for (const port of portsOf(peer)) dataplane.sendFromDataPort(BYTE, { ip: addr.ip, port });
    }
    const current = new Set(echoes.map(({ peer }) => peer));
    for (const peer of dueMs.keys()) if (!current.has(peer)) dueMs.delete(peer);
  };
  return watchBatched([echo.changed], punch, { isPending: () => dueMs.size > 0 });
}
