/**
 * Decides when the packet thread sleeps for a fixed time to let small frames accumulate on its TAPs, like
 * interrupt moderation in a network card.
 *
 * Otherwise the thread would be woken for every few frames. The wake-ups cost more than the frames, so
 * the thread falls behind, and senders block or lose frames when a TAP's queue is full. Moderation
 * starts after a backlog of small frames, and stops when an interval brings only few. Large frames never
 * start it, and neither does request-response traffic with a few hundred frames in flight.
 */
const BACKLOG = 256;
const FEW = 128;
const SMALL_BYTES = 512;

export class InterruptModeration {
  #frames = 0;
  #isOn = false;

  /**
   * Call after each pass over the TAPs, with the amount read and whether they are empty. Returns true if the
   * packet thread should let the next frames accumulate.
   */
  note(frames: number, bytes: number, isEmpty: boolean): boolean {
    if (bytes < frames * SMALL_BYTES) this.#frames += frames;
    if (!isEmpty) return false;
    this.#isOn = this.#frames >= (this.#isOn ? FEW : BACKLOG);
    this.#frames = 0;
    return this.#isOn;
  }
}
