/** Keeps the calling thread on its present CPU for a while. If the kernel refuses, the thread stays free. */
import { monotonicMs } from '../base/clock.ts';
import { currentCpu, getAffinity, setAffinity } from './libc.ts';

/** A mask has room for 8,192 CPUs, the most that Linux can be built for. */
const MASK_BYTES = 1024;

export class CpuPin {
  readonly #before = Buffer.alloc(MASK_BYTES);
  readonly #pinned = Buffer.alloc(MASK_BYTES);
  readonly #present = Buffer.alloc(MASK_BYTES);
  #isHeld = false;
  #sinceMs = 0;

  get isHeld(): boolean {
    return this.#isHeld;
  }

  /** The time since `hold` has pinned the thread. */
  get ageMs(): number {
    return monotonicMs() - this.#sinceMs;
  }

  hold(): void {
    if (this.#isHeld) return;
    this.#isHeld = true;
    this.#sinceMs = monotonicMs();

    const cpu = currentCpu();
    this.#pinned.fill(0);
    if (cpu < 0 || getAffinity(0, MASK_BYTES, this.#before) < 0) return;
    this.#pinned[cpu >>> 3] = 1 << (cpu & 7);
    setAffinity(0, MASK_BYTES, this.#pinned);
  }

  /** Restores the thread's CPUs, unless someone else, such as taskset(1), has changed them meanwhile. */
  release(): void {
    if (!this.#isHeld) return;
    this.#isHeld = false;

    const isUnchanged = getAffinity(0, MASK_BYTES, this.#present) >= 0 && this.#present.equals(this.#pinned);
    if (isUnchanged) setAffinity(0, MASK_BYTES, this.#before);
  }
}
