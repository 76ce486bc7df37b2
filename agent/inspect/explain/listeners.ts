/** Tells whether a program in a container listens at an address and port, and takes what arrives there. */
import { setTimeout as sleep } from 'node:timers/promises';
import { bytesToIp } from '../../../proto/address.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { Listener } from '../../platform/io/sockets/proc-net.ts';
import type { Socket } from './container-sockets.ts';
import type { Leg } from './schemas.ts';

export interface Destination extends Socket {
  readonly name: string;
}

export type Remark = Pick<Leg, 'detail' | 'fix'>;
/** Reads the sockets on the destination's port. */
type Read = () => Promise<readonly Listener[] | undefined>;

/** A busy server has a queue too, but empties or shortens it within this many further looks. */
const LOOKS = 4;
const LOOK_EVERY_MS = 100;

/**
 * Matches the remarks of this file, and that about a paused container. They arrive from other hosts as plain
 * text, so their wording must not change.
 */
export const NOT_ACCEPTED = / listens on (TCP|UDP) port \d| is paused, so no program/;

/** Returns undefined if the server seems healthy, or if its sockets cannot be read. */
export async function listenerRemark(read: Read, destination: Destination): Promise<Remark | undefined> {
  const { name, ip, protocol, port } = destination;
  const listeners = await read();
  if (listeners === undefined) return undefined;

  const where = `${protocol.toUpperCase()} port ${port}`;
  if (listeners.length === 0) return { detail: `No program in ${name} listens on ${where}.` };

  const accepting = listeners.filter((listener) => accepts(listener, ip));
  if (accepting.length === 0) {
    const bound = [...new Set(listeners.map(describeAddress))].join(' and ');
    return {
      detail: `${name} listens on ${where} only at ${bound}, not at ${ip}.`,
      fix: `Make the program listen on ${ipFamily(ip) === 4 ? '0.0.0.0' : '::'}.`,
    };
  }

  const stalled = await stalledAmong(accepting, read);
  if (stalled === undefined) return undefined;
  return {
    detail: `${name} listens on ${where}, but ${describeQueue(stalled, protocol)}.`,
    fix: `The program is stopped, hung or overloaded. Read the log of ${name}, and restart the container if it does not recover.`,
  };
}

function accepts({ address, isIpv6Only = false }: Listener, ip: string): boolean {
  const bound = bytesToIp(address);
  if (bound === ip) return true;
  return ipFamily(ip) === 4 ? bound === '0.0.0.0' || (bound === '::' && !isIpv6Only) : bound === '::';
}

function describeAddress({ address }: Listener): string {
  const bound = bytesToIp(address) ?? '';
  // Any other socket at :: accepts both families.
  return bound === '::' ? ':: (IPv6 only)' : bound;
}

/** Returns a socket whose queue is not empty, and does not shrink. */
async function stalledAmong(listeners: readonly Listener[], read: Read): Promise<Listener | undefined> {
  let suspects = listeners.filter(({ queued }) => queued > 0);
  for (let look = 0; look < LOOKS && suspects.length > 0; look++) {
    await sleep(LOOK_EVERY_MS);
    const before = suspects;
    suspects = ((await read()) ?? []).filter(({ inode, queued }) =>
      before.some((each) => each.inode === inode && each.queued <= queued),
    );
  }
  return suspects[0];
}

function describeQueue({ queued, backlog = Infinity }: Listener, protocol: Socket['protocol']): string {
  if (protocol === 'udp') return 'does not read the datagrams that have arrived';
  const waiting = `does not accept connections: ${queued} ${queued === 1 ? 'is' : 'are'} waiting`;
  return queued > backlog ? `${waiting}, and further ones time out` : waiting;
}
