/** How a batch worker reads frames from TAPs into the core's slots: by io_uring many with a system call, or else one. */
import { EBADFD, errno, readAt } from '../io/libc.ts';
import { RING_ENTRIES } from '../io/uring.ts';
import type { Ring } from '../io/uring.ts';

/** In the core's memory; `address` is that of the first in the process. */
export interface Slots {
  readonly address: number;
  readonly size: number;
}

/** Returned in place of a number of frames: the interface was deleted. */
export const GONE = -1;

export class TapReads {
  /** With one call. */
  readonly most: number = 1;
  /** Slot and length of each frame that the last call read, in the order in which they came. */
  readonly slots = new Int32Array(RING_ENTRIES);
  readonly lengths = new Int32Array(RING_ENTRIES);
  protected readonly address: number;
  protected readonly size: number;

  constructor({ address, size }: Slots) {
    this.address = address;
    this.size = size;
  }

  /** Reads up to `count` frames into the slots from `first` on. Fewer than `count`: there were no more. */
  read(fd: number, first: number, _count: number): number {
    const length = readAt(fd, this.address + first * this.size, this.size);
    if (length < 0) return errno() === EBADFD ? GONE : 0;
    this.slots[0] = first;
    this.lengths[0] = length;
    return 1;
  }
}

export class RingReads extends TapReads {
  override readonly most = RING_ENTRIES;
  readonly #ring: Ring;

  constructor(slots: Slots, ring: Ring) {
    super(slots);
    this.#ring = ring;
  }

  override read(fd: number, first: number, count: number): number {
    if (count === 1) return super.read(fd, first, count); // cheaper than a ring of one
    const ring = this.#ring;
    for (let slot = first; slot < first + count; slot++)
      ring.queueRead(fd, this.address + slot * this.size, this.size);
    const done = ring.submit();
    if (done === 0) return super.read(fd, first, count);
    let frames = 0;
    let result = 0;
    for (let i = 0; i < done; i++) {
      result = ring.results[i] as number;
      if (result < 0) continue; // one may still have come right behind
      this.slots[frames] = first + i;
      this.lengths[frames] = result;
      frames++;
    }
    return frames === 0 && result === -EBADFD ? GONE : frames;
  }
}
