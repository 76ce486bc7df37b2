/**
 * The queues in shared memory through which the packet thread hands batches to its assistants.
 *
 *   cipher   Any thread may claim the task of a waiting batch, so these tasks end in any order.
 *   output   A ring, which only the output thread empties. It waits until its next batch is encrypted.
 *
 * A batch has one owner at a time, and every change of owner is an atomic operation. A thread that finds no
 * work sets its flag, looks again, and then sleeps on the flag. A thread that creates work publishes it, and
 * then clears the flag. So no wake-up is lost, and nothing spins.
 */
import type { ThreadOptions } from './thread-options.ts';

export const PACKET_THREAD = 0;
/** The first assistant does all output. */
export const OUTPUT_THREAD = 1;
export const NO_BATCH = -1;

export const CipherTask = { none: 0, encrypt: 1, decrypt: 2 } as const;
/** This bit is set in the task of a batch while a thread runs it. */
const CLAIMED = 4;

/** A power of two. asconfig.json limits the core's memory to this many batches. */
export const BATCHES_MAX = 8;

/** Words that different threads write are on different cache lines. */
const LINE_WORDS = 16;
const IS_CLOSED = 0;
const OUTPUT_PUT = LINE_WORDS;
const OUTPUT_RING = OUTPUT_PUT + 1;
const OUTPUT_DONE = 2 * LINE_WORDS;
/** Each batch has a line with its cipher task, and with a ticket that tells the order of the tasks. */
const FIRST_BATCH = 3 * LINE_WORDS;
const TICKET = 1;
/** Each thread has a line with the flag that it sleeps on. There are fewer threads than batches. */
const FIRST_THREAD = FIRST_BATCH + BATCHES_MAX * LINE_WORDS;
const WORDS = FIRST_THREAD + BATCHES_MAX * LINE_WORDS;

const taskAt = (batch: number): number => FIRST_BATCH + batch * LINE_WORDS;
const flagAt = (thread: number): number => FIRST_THREAD + thread * LINE_WORDS;
const ringAt = (position: number): number => OUTPUT_RING + (position & (BATCHES_MAX - 1));

/** Each thread needs a batch to work on, and one that waits for it. More would only add latency. */
export function batchesFor(threads: number): number {
  return threads === 1 ? 1 : Math.min(BATCHES_MAX, 2 * threads + 1);
}

/** One thread's end of the queues. */
export class BatchQueues {
  readonly thread: number;
  readonly batches: number;
  readonly #threads: number;
  readonly #words: Int32Array;
  #tickets = 0;
  /** The position in the output ring up to which the packet thread has taken the batches back. */
  #takenBack = 0;

  constructor({ queues, thread, threads }: Pick<ThreadOptions, 'queues' | 'thread' | 'threads'>) {
    this.thread = thread;
    this.batches = batchesFor(threads);
    this.#threads = threads;
    this.#words = new Int32Array(queues);
  }

  static createMemory(): SharedArrayBuffer {
    return new SharedArrayBuffer(WORDS * 4);
  }

  // ── Packet thread ──

  putCipher(batch: number, task: number): void {
    this.#tickets = (this.#tickets + 1) | 0;
    Atomics.store(this.#words, taskAt(batch) + TICKET, this.#tickets);
    Atomics.store(this.#words, taskAt(batch), task);

    // The output thread is the last choice, because only it can do the output.
    let thread = this.#threads - 1;
    while (thread >= OUTPUT_THREAD && !this.#wake(thread)) thread--;
  }

  /** Call after `putCipher`, if the batch needs that. */
  putOutput(batch: number): void {
    const position = Atomics.load(this.#words, OUTPUT_PUT);
    Atomics.store(this.#words, ringAt(position), batch);
    Atomics.store(this.#words, OUTPUT_PUT, (position + 1) | 0);
    if (this.isCipherDone(batch)) this.#wake(OUTPUT_THREAD);
  }

  get hasFinishedOutput(): boolean {
    return this.#takenBack !== Atomics.load(this.#words, OUTPUT_DONE);
  }

  /** Returns the oldest batch whose output is finished. Call only if there is one. */
  takeBack(): number {
    const batch = Atomics.load(this.#words, ringAt(this.#takenBack));
    this.#takenBack = (this.#takenBack + 1) | 0;
    return batch;
  }

  /** Tells the assistants to end. */
  close(): void {
    Atomics.store(this.#words, IS_CLOSED, 1);
    for (let thread = OUTPUT_THREAD; thread < this.#threads; thread++) this.#wake(thread);
  }

  // ── Any thread ──

  get isClosed(): boolean {
    return Atomics.load(this.#words, IS_CLOSED) !== 0;
  }

  get hasWaitingCipher(): boolean {
    return this.#oldestWaiting() !== NO_BATCH;
  }

  isCipherDone(batch: number): boolean {
    return Atomics.load(this.#words, taskAt(batch)) === CipherTask.none;
  }

  /** Claims the oldest task that waits for the cipher. Returns its batch, or NO_BATCH. */
  claimCipher(): number {
    for (let batch = this.#oldestWaiting(); batch !== NO_BATCH; batch = this.#oldestWaiting()) {
      const task = this.taskOf(batch);
      if (task === CipherTask.none) continue;
      if (Atomics.compareExchange(this.#words, taskAt(batch), task, task | CLAIMED) === task) return batch;
    }
    return NO_BATCH;
  }

  taskOf(batch: number): number {
    return Atomics.load(this.#words, taskAt(batch)) & ~CLAIMED;
  }

  /** Gives a claimed batch to the thread of its next stage. */
  finishCipher(batch: number): void {
    const task = Atomics.exchange(this.#words, taskAt(batch), CipherTask.none) & ~CLAIMED;
    this.#wake(task === CipherTask.encrypt ? OUTPUT_THREAD : PACKET_THREAD);
  }

  /** After this call, the thread must look for work once more, and then call `sleep` or `stayAwake`. */
  prepareSleep(): void {
    Atomics.store(this.#words, flagAt(this.thread), 1);
  }

  /** Returns false if the time has passed without a wake-up. */
  sleep(timeoutMs: number): boolean {
    Atomics.wait(this.#words, flagAt(this.thread), 1, timeoutMs);
    return Atomics.exchange(this.#words, flagAt(this.thread), 0) === 0;
  }

  stayAwake(): void {
    Atomics.store(this.#words, flagAt(this.thread), 0);
  }

  // ── Output thread ──

  /** Returns the next batch of the ring if it is ready for its output, or else NO_BATCH. */
  nextOutput(): number {
    const position = Atomics.load(this.#words, OUTPUT_DONE);
    if (position === Atomics.load(this.#words, OUTPUT_PUT)) return NO_BATCH;
    const batch = Atomics.load(this.#words, ringAt(position));
    return this.isCipherDone(batch) ? batch : NO_BATCH;
  }

  finishOutput(): void {
    Atomics.add(this.#words, OUTPUT_DONE, 1);
    this.#wake(PACKET_THREAD);
  }

  #oldestWaiting(): number {
    let oldest = NO_BATCH;
    let oldestTicket = 0;
    for (let batch = 0; batch < this.batches; batch++) {
      const task = Atomics.load(this.#words, taskAt(batch));
      if (task !== CipherTask.encrypt && task !== CipherTask.decrypt) continue;

      const ticket = Atomics.load(this.#words, taskAt(batch) + TICKET);
      const isOlder = oldest === NO_BATCH || ((ticket - oldestTicket) | 0) < 0;
      if (!isOlder) continue;
      oldest = batch;
      oldestTicket = ticket;
    }
    return oldest;
  }

  /** Returns false if the thread was awake. */
  #wake(thread: number): boolean {
    const flag = flagAt(thread);
    if (Atomics.load(this.#words, flag) === 0 || Atomics.exchange(this.#words, flag, 0) === 0) return false;
    Atomics.notify(this.#words, flag);
    return true;
  }
}
