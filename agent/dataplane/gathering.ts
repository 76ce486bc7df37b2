/**
 * When a worker lets small frames gather on its TAPs, as network cards do with interrupts.
 *
 * It would otherwise sleep and be woken for every few frames. That takes more time than the frames do, and the worker falls
 * behind: what finds a TAP's queue full makes its sender wait, or is lost. So a backlog starts it, and it ends when an
 * interval brings few. Large frames never cause it, nor do a few hundred that wait for answers.
 */
const BACKLOG = 256;
const FEW = 128;
const SMALL_BYTES = 512;

export class Gathering {
  #frames = 0;
  #isOn = false;

  /** After each look at the TAPs: what was read, and whether they are empty now. True: the next frames are to gather. */
  note(frames: number, bytes: number, isEmpty: boolean): boolean {
    if (bytes < frames * SMALL_BYTES) this.#frames += frames;
    if (!isEmpty) return false;
    this.#isOn = this.#frames >= (this.#isOn ? FEW : BACKLOG);
    this.#frames = 0;
    return this.#isOn;
  }
}
