/**
 * Batches many system calls into one with io_uring(7). Kernel: include/uapi/linux/io_uring.h.
 *
 * Only calls that complete immediately are queued, and `submit` returns when all have completed. So no call
 * is in flight between two submits: no read can write to freed or reused memory, descriptors can be closed
 * safely, and a killed process leaves nothing behind. RWF_NOWAIT ensures this. Without it, a read waits for
 * data even if the descriptor is non-blocking.
 *
 * The kernel keeps both rings in this process's memory (IORING_SETUP_NO_MMAP, Linux 6.5), so JavaScript
 * accesses them directly.
 */
import * as libc from '../libc.ts';
import { TUN_DEVICE } from './tun.ts';

/** The entries fill one page. More would need physically contiguous memory. */
export const RING_ENTRIES = 64;

const IORING_SETUP_NO_MMAP = 1 << 14;
const IORING_OP_READ = 22;
const IORING_OP_WRITEV = 2;
const RWF_NOWAIT = 8;
/** The page size of WebAssembly. No supported machine has larger pages. */
const PAGE = 65_536;
const MASK = RING_ENTRIES - 1;
/** The kernel makes the completion ring twice as long. */
const COMPLETION_MASK = 2 * RING_ENTRIES - 1;

/** struct io_uring_sqe in words. */
const ENTRY = { words: 16, opcode: 0, fd: 1, address: 4, length: 6, flags: 7, userData: 8 } as const;
/** struct io_uring_cqe in words. */
const COMPLETION = { words: 4, userData: 0, result: 2 } as const;
/** struct io_uring_params. */
const PARAMS = {
  size: 120,
  flags: 8,
  submissionTail: 44,
  submissionArray: 64,
  entriesAddress: 72,
  completionHead: 80,
  completionTail: 84,
  completions: 100,
  ringsAddress: 112,
} as const;

/**
 * A ring in a form that can be passed between threads. Only one thread may use it at a time. The thread that
 * opened it closes `fd`.
 */
export interface RingShare {
  readonly fd: number;
  readonly memory: WebAssembly.Memory;
  /** The offsets of the ring's fields in `memory`, in 32-bit words. */
  readonly at: {
    readonly submissionTail: number;
    readonly submissionArray: number;
    readonly completionHead: number;
    readonly completionTail: number;
    readonly completions: number;
  };
}

/** Returns undefined if the kernel refuses; see errno. */
export function openRing(): RingShare | undefined {
  // One page for the entries and one for both rings. They are not shared with other data, because the kernel
  // releases them only some time after `fd` is closed.
  const memory = new WebAssembly.Memory({ initial: 2, maximum: 2, shared: true });
  const start = libc.addressOf(new Uint8Array(memory.buffer));
  const params = new DataView(new ArrayBuffer(PARAMS.size));
  params.setUint32(PARAMS.flags, IORING_SETUP_NO_MMAP, true);
  params.setBigUint64(PARAMS.entriesAddress, BigInt(start), true);
  params.setBigUint64(PARAMS.ringsAddress, BigInt(start + PAGE), true);
  const fd = libc.ringSetup(RING_ENTRIES, new Uint8Array(params.buffer));
  if (fd < 0) return undefined;
  const word = (field: number): number => (PAGE + params.getUint32(field, true)) >>> 2;
  return {
    fd,
    memory,
    at: {
      submissionTail: word(PARAMS.submissionTail),
      submissionArray: word(PARAMS.submissionArray),
      completionHead: word(PARAMS.completionHead),
      completionTail: word(PARAMS.completionTail),
      completions: word(PARAMS.completions),
    },
  };
}

/**
 * Tests whether TAPs can be read through io_uring, using a tun descriptor without an interface. Returns
 * undefined, or the name of the error.
 */
export function uringProblem(): string | undefined {
  const share = openRing();
  if (share === undefined) return libc.errnoName(libc.errno());
  const tap = libc.open(TUN_DEVICE, libc.O_RDWR | libc.O_CLOEXEC);
  try {
    if (tap < 0) return libc.errnoName(libc.errno());
    const ring = new Ring(share);
    ring.queueRead(tap, 0, 0);
    if (ring.submit() === 0) return libc.errnoName(libc.errno());
    const result = -(ring.results[0] as number);
    return result === libc.EBADFD ? undefined : libc.errnoName(result);
  } finally {
    if (tap >= 0) libc.close(tap);
    libc.close(share.fd);
  }
}

export class Ring {
  /** The results of the last `submit`, in queue order: each call's return value, or its negated errno. */
  readonly results = new Int32Array(RING_ENTRIES);
  readonly #fd: number;
  readonly #words: Int32Array;
  readonly #at: RingShare['at'];
  #tail: number;
  #head: number;
  #queued = 0;

  constructor({ fd, memory, at }: RingShare) {
    this.#fd = fd;
    this.#words = new Int32Array(memory.buffer);
    this.#at = at;
    this.#tail = Atomics.load(this.#words, at.submissionTail);
    this.#head = Atomics.load(this.#words, at.completionTail);
    for (let entry = 0; entry < RING_ENTRIES; entry++) {
      this.#words[at.submissionArray + entry] = entry;
      this.#words[entry * ENTRY.words + ENTRY.flags] = RWF_NOWAIT;
    }
  }

  /** read(2). At most RING_ENTRIES calls may be queued. */
  queueRead(fd: number, address: number, length: number): void {
    this.#queue(IORING_OP_READ, fd, address, length);
  }

  /** writev(2) of `count` struct iovec. */
  queueWritev(fd: number, iovecs: number, count: number): void {
    this.#queue(IORING_OP_WRITEV, fd, iovecs, count);
  }

  #queue(opcode: number, fd: number, address: number, length: number): void {
    const words = this.#words;
    const at = ((this.#tail + this.#queued) & MASK) * ENTRY.words;
    words[at + ENTRY.opcode] = opcode;
    words[at + ENTRY.fd] = fd;
    words[at + ENTRY.address] = address | 0;
    words[at + ENTRY.address + 1] = (address / 2 ** 32) | 0;
    words[at + ENTRY.length] = length;
    words[at + ENTRY.userData] = this.#queued++;
  }

  /**
   * Executes the queued calls. Returns how many were executed, from the first on: fewer than queued if the
   * kernel was short of memory.
   */
  submit(): number {
    const words = this.#words;
    const { submissionTail, completionHead, completionTail, completions } = this.#at;
    const queued = this.#queued;
    this.#queued = 0;
    Atomics.store(words, submissionTail, (this.#tail + queued) | 0);
    const taken = Math.max(0, libc.ringEnter(this.#fd, queued, queued));
    this.#tail = (this.#tail + taken) | 0;
    if (taken !== queued) Atomics.store(words, submissionTail, this.#tail);
    // All calls have already completed, unless a signal interrupted the wait.
    while (((Atomics.load(words, completionTail) - this.#head) | 0) < taken)
      libc.ringEnter(this.#fd, 0, taken);
    for (let i = 0; i < taken; i++) {
      const at = completions + ((this.#head + i) & COMPLETION_MASK) * COMPLETION.words;
      this.results[words[at + COMPLETION.userData] as number] = words[at + COMPLETION.result] as number;
    }
    this.#head = (this.#head + taken) | 0;
    Atomics.store(words, completionHead, this.#head);
    return taken;
  }
}
