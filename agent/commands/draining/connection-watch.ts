/**
 * Watches the TCP connections that a drained container has accepted at its overlay addresses, and resets each
 * between two requests. The client's next connection then goes to another backend.
 *
 * The watch reads sock_diag(7) in the container's network namespace. It ends by itself unless it is renewed,
 * so that an interrupted command leaves nothing running.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { bytesToIp } from '../../../proto/address.ts';
import { toHex } from '../../../proto/bytes.ts';
import { pauseAfterMs } from '../../platform/base/burst.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Log } from '../../platform/base/log.ts';
import { AF_INET, AF_INET6 } from '../../platform/io/libc.ts';
import { askOn, queryOn } from '../../platform/io/netlink/netlink.ts';
import {
  closedConnectionsRequest,
  closedForMs,
  connectionRequest,
  connectionsRequest,
  listenerOf,
  listenersRequest,
  resetRequest,
  tcpEndsOf,
  tcpSocketOf,
} from '../../platform/io/sockets/sock-diag.ts';
import type { TcpEnds, TcpSocket } from '../../platform/io/sockets/sock-diag.ts';
import type { Namespaces } from '../../runtimes/attachments/namespaces.ts';
import { Conversation } from './conversation.ts';

export interface WatchOptions {
  readonly namespaces: Pick<Namespaces, 'with' | 'withSocket'>;
  readonly netns: string;
  readonly ips: readonly string[];
  /** False once the container has stopped, or is no longer drained. */
  readonly isDrained: () => boolean;
  readonly log: Pick<Log, 'debug'>;
}

interface Watched {
  readonly conversation: Conversation;
  /** When the connection was last seen open. */
  openMs: number;
}

const LEASE_MS = 5_000;
const READ_EVERY_MS = 2;
/** The readings take at most a fifth of the main thread's time. */
const PAUSE_FACTOR = 4;
/** A connection still counts for this long after its end, because its client may come back. */
const LINGER_MS = 1_000;

export class ConnectionWatch {
  /** Resolves to whether the connections can be read, after the first reading. */
  readonly started: Promise<boolean>;
  readonly #options: WatchOptions;
  readonly #watched = new Map<string, Watched>();
  /** The ports on which the container has listened. */
  readonly #ports = new Set<number>();
  #resets = false;
  #endMs = monotonicMs() + LEASE_MS;
  #hasEnded = false;

  constructor(options: WatchOptions) {
    this.#options = options;

    const { promise, resolve } = Promise.withResolvers<boolean>();
    this.started = promise;
    void this.#run(() => resolve(true))
      .catch((err: unknown) => options.log.debug({ err }, 'the connections of a container cannot be read'))
      .finally(() => {
        this.#hasEnded = true;
        resolve(false);
      });
  }

  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** The number of connections that were open during the last second. */
  get open(): number {
    return this.#watched.size;
  }

  renew(resets: boolean): void {
    this.#resets = resets;
    this.#endMs = monotonicMs() + LEASE_MS;
  }

  close(): void {
    this.#endMs = 0;
  }

  async #run(onRead: () => void): Promise<void> {
    const { namespaces, netns, ips, isDrained } = this.#options;
    // A sandbox with its own network stack, such as gVisor, takes the addresses out of the namespace.
    const hasAddress = await namespaces.with(netns, (interfaces) =>
      interfaces.list().some((link) => interfaces.addressesOf(link).some((ip) => ips.includes(ip))),
    );
    if (!hasAddress) return;

    await namespaces.withSocket(netns, 'listeners', async (netlink) => {
      do {
        // The time on the clock would thin out the readings whenever other processes use the CPU.
        const before = process.threadCpuUsage();
        this.#read(netlink);
        onRead();
        const { user, system } = process.threadCpuUsage(before);
        await sleep(Math.max(READ_EVERY_MS, pauseAfterMs((user + system) / 1_000, PAUSE_FACTOR)));
      } while (monotonicMs() < this.#endMs && isDrained());
    });
  }

  #read(netlink: number): void {
    for (const body of dump(netlink, (family) => listenersRequest('tcp', family)))
      this.#ports.add(listenerOf(body, 'tcp').port);

    const nowMs = monotonicMs();
    for (const socket of dump(netlink, connectionsRequest).map(tcpSocketOf)) {
      if (socket === undefined || !this.#isInbound(socket)) continue;

      const watched = this.#watched.getOrInsertComputed(toHex(socket.id), () => ({
        conversation: new Conversation(),
        openMs: -Infinity,
      }));
      if (this.#counts(netlink, socket, watched.conversation)) watched.openMs = nowMs;
    }
    for (const [key, { openMs }] of this.#watched) if (nowMs - openMs > LINGER_MS) this.#watched.delete(key);
    if (this.#watched.size === 0) this.#readClosed(netlink, nowMs);
  }

  /**
   * Finds the connections that have begun and ended between two readings, as those of a late proxy may. A
   * busy server has thousands of closed ones, which would delay the readings of its open connections.
   */
  #readClosed(netlink: number, nowMs: number): void {
    for (const body of dump(netlink, closedConnectionsRequest)) {
      const ageMs = closedForMs(body);
      const ends = ageMs >= 0 && ageMs < LINGER_MS ? tcpEndsOf(body) : undefined;
      if (ends === undefined || !this.#isInbound(ends)) continue;
      this.#watched.set(toHex(ends.id), { conversation: new Conversation(), openMs: nowMs - ageMs });
    }
  }

  /** A health check connects from the container itself. */
  #isInbound({ address, port, peer }: TcpEnds): boolean {
    const { ips } = this.#options;
    return this.#ports.has(port) && ips.includes(bytesToIp(address)!) && !ips.includes(bytesToIp(peer)!);
  }

  /** Resets the connection if that is due. An idle one does not count, even if the kernel cannot reset it. */
  #counts(netlink: number, socket: TcpSocket, conversation: Conversation): boolean {
    const phase = conversation.read(socket);
    if (phase === 'busy' || !this.#resets) return true;

    // A request may have arrived while the other sockets were read.
    const response = queryOn(netlink, connectionRequest(socket));
    const [current] = typeof response === 'string' ? [] : response.map(tcpSocketOf);
    if (current === undefined || conversation.read(current) === 'busy') return true;

    askOn(netlink, resetRequest(current));
    return phase !== 'idle';
  }
}

function dump(netlink: number, requestOf: (family: number) => Uint8Array): Uint8Array[] {
  return [AF_INET, AF_INET6].flatMap((family) => {
    const bodies = queryOn(netlink, requestOf(family));
    if (typeof bodies === 'string') throw new Error(`sock_diag has failed with ${bodies}`);
    return bodies;
  });
}
