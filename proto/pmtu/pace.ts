/**
 * Sets the interval of full-size probes by the traffic of a path, so that they are a small share of it.
 *
 * The interval follows the busiest half second, and not the average. So a large request is soon followed by a
 * probe. A half second counts for the next two probes, because a TCP transfer stalls when its path narrows.
 */
const WINDOW_MS = 500;
/** Steady traffic gets one probe for this many times the probe's cost. */
const TRAFFIC_PER_PROBE = 20;

export class Pace {
  #windowEndMs = -Infinity;
  #windowBytes = 0;
  /** The bytes of the busiest window since the last probe, and between the last two probes. */
  #peakBytes = 0;
  #earlierPeakBytes = 0;

  noteTraffic(now: number, bytes: number): void {
    if (now >= this.#windowEndMs) {
      this.#windowEndMs = now + WINDOW_MS;
      this.#windowBytes = 0;
    }

    this.#windowBytes += bytes;
    this.#peakBytes = Math.max(this.#peakBytes, this.#windowBytes);
  }

  noteProbe(): void {
    this.#earlierPeakBytes = this.#peakBytes;
    this.#peakBytes = 0;
  }

  /** The time from the last probe to the next one. It is infinite without traffic. */
  intervalMs(costBytes: number): number {
    const peakBytes = Math.max(this.#peakBytes, this.#earlierPeakBytes);
    return (WINDOW_MS * TRAFFIC_PER_PROBE * costBytes) / peakBytes;
  }
}
