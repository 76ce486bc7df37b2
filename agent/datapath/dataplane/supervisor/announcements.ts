/**
 * Tells the containers on this host that an address has a new MAC. The main thread writes the frames to the
 * TAPs, at a pace that takes at most a tenth of its time.
 */
import type { Ports } from './ports.ts';
import { write } from '../../../platform/io/libc.ts';
import { announcement } from './announcement.ts';

const WRITES_PER_TURN = 200;
const TURN_MS = 10;
/**
 * The queue holds a few addresses for every possible port. If the queue overflows, containers find the new
 * MAC by ARP or neighbour discovery a few seconds later.
 */
const WAITING_MAX = 16_384;

interface QueuedFrame {
  readonly network: number;
  readonly port: number;
  readonly frame: Uint8Array;
}

export class Announcements {
  readonly #ports: Pick<Ports, 'all' | 'get'>;
  readonly #write: typeof write;
  #waiting: QueuedFrame[] = [];
  #timer: NodeJS.Timeout | undefined;

  constructor(ports: Pick<Ports, 'all' | 'get'>, writeTo = write) {
    this.#ports = ports;
    this.#write = writeTo;
  }

  /** Queues an announcement for every port of the network, except the port that owns the MAC. */
  add(network: number, ip: string, mac: number): void {
    const frame = announcement(ip, mac);
    for (const { spec, binding } of this.#ports.all()) {
      if (this.#waiting.length >= WAITING_MAX) break;
      if (spec.network !== network || binding?.mac === mac) continue;
      this.#waiting.push({ network, port: spec.port, frame });
    }
    if (this.#timer === undefined) this.#writeBatch();
  }

  close(): void {
    clearTimeout(this.#timer);
    this.#waiting = [];
  }

  #writeBatch(): void {
    this.#timer = undefined;
    for (const { network, port, frame } of this.#waiting.splice(0, WRITES_PER_TURN)) {
      const open = this.#ports.get(port);
      const fd = open?.spec.network === network && !open.isGone ? open.tap.fd : undefined;
      // Errors are ignored: a TAP that is down or full could not deliver the frame anyway.
      if (fd !== undefined) this.#write(fd, frame, frame.length);
    }
    if (this.#waiting.length > 0) this.#timer = setTimeout(() => this.#writeBatch(), TURN_MS);
  }
}
