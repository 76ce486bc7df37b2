/**
 * Shared memory for signalling between the packet thread and the main thread. With the batched loop, the
 * packet thread never runs its event loop, so it cannot receive posted messages. The main thread sets a flag
 * here instead and writes to the packet thread's eventfd.
 */

/** An idle packet thread wakes this often, for the heartbeat and for ageing. */
export const IDLE_WAKE_MS = 1000;

const CONTROL_WORDS = 16;
const STOP = 0;
const HEARTBEAT_MS = 1;
const LONGEST_GAP_US = 2;
const DOORBELL = 3;
const REBINDS = 4;
const STANDBY = 5;
const THREAD_ID = 6;

export class ControlBlock {
  readonly buffer: SharedArrayBuffer;
  readonly #words: Int32Array;

  constructor(buffer: SharedArrayBuffer) {
    this.buffer = buffer;
    this.#words = new Int32Array(buffer);
  }

  static create(): ControlBlock {
    return new ControlBlock(new SharedArrayBuffer(CONTROL_WORDS * 4));
  }

  /** True while the packet thread runs commands, but reads no TAP and no socket. */
  get isStandby(): boolean {
    return Atomics.load(this.#words, STANDBY) !== 0;
  }

  set isStandby(isStandby: boolean) {
    Atomics.store(this.#words, STANDBY, Number(isStandby));
  }

  /** The packet thread's ID in procfs, or 0 if it is unknown. */
  get threadId(): number {
    return Atomics.load(this.#words, THREAD_ID);
  }

  set threadId(id: number) {
    Atomics.store(this.#words, THREAD_ID, id);
  }

  requestStop(): void {
    Atomics.store(this.#words, STOP, 1);
  }

  get stopRequested(): boolean {
    return Atomics.load(this.#words, STOP) !== 0;
  }

  /** Called by the main thread after it has replaced the sockets behind the packet thread's descriptors. */
  noteRebind(): void {
    Atomics.add(this.#words, REBINDS, 1);
  }

  /** The number of times that the sockets have been replaced. */
  get rebinds(): number {
    return Atomics.load(this.#words, REBINDS);
  }

  /** Records the packet thread's heartbeat, as the low 32 bits of the monotonic clock in milliseconds. */
  beat(nowMs: number): void {
    Atomics.store(this.#words, HEARTBEAT_MS, nowMs | 0);
  }

  heartbeatAgeMs(nowMs: number): number {
    return ((nowMs | 0) - Atomics.load(this.#words, HEARTBEAT_MS)) | 0;
  }

  noteGap(microseconds: number): void {
    if (microseconds > Atomics.load(this.#words, LONGEST_GAP_US)) {
      Atomics.store(this.#words, LONGEST_GAP_US, microseconds);
    }
  }

  /** Returns the longest gap between two loop iterations since the last call, in microseconds. */
  takeLongestGapUs(): number {
    return Atomics.exchange(this.#words, LONGEST_GAP_US, 0);
  }

  /**
   * Called by the packet thread when it has events. Returns true if the thread must post a message, and false
   * if one is already pending.
   */
  ringDoorbell(): boolean {
    return Atomics.exchange(this.#words, DOORBELL, 1) === 0;
  }

  /** Called by the main thread before it reads the events, so that later events cause a new message. */
  answerDoorbell(): void {
    Atomics.store(this.#words, DOORBELL, 0);
  }
}
