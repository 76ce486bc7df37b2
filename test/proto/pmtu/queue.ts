/** A drop-tail queue in front of a slow line, with the traffic that fills it, in virtual time. */
import type { Rng } from '../../../proto/env.ts';

export interface QueueOptions {
  readonly counts: 'bytes' | 'packets';
  readonly megabits: number;
  /** The delay of the full queue. */
  readonly depthMs: number;
  /** UDP with even or random gaps, or TCP, which speeds up steadily and slows down after a loss. */
  readonly sender: 'even' | 'random' | 'tcp';
  /** The rate of that sender at the start, as a multiple of the line's rate. */
  readonly load: number;
  readonly packetBytes: number;
}

/** A host needs up to this long to send one probe, so a queue can drain within a burst. */
const SEND_MS = 0.05;

export class Queue {
  drops = 0;
  readonly #options: QueueOptions;
  readonly #rng: Rng;
  readonly #bytesPerMs: number;
  readonly #packets: { readonly bytes: number; readonly leavesMs: number }[] = [];
  #bytes = 0;
  #load: number;
  #arrivalMs: number;
  #probeMs = 0;
  /** When TCP notices a loss. */
  #slowDownMs = Infinity;

  constructor(now: number, rng: Rng, options: QueueOptions) {
    this.#options = options;
    this.#rng = rng;
    this.#bytesPerMs = options.megabits * 125;
    this.#load = options.load;
    this.#arrivalMs = now;
  }

  /** Returns the time at which the probe has crossed the line, or undefined if it is dropped. */
  send(now: number, bytes: number): number | undefined {
    this.#probeMs = Math.max(now, this.#probeMs) + this.#rng.float() * SEND_MS;
    while (this.#arrivalMs <= this.#probeMs) this.#addTraffic();
    return this.#enqueue(this.#probeMs, bytes);
  }

  #addTraffic(): void {
    const { sender, packetBytes, depthMs } = this.#options;
    const now = this.#arrivalMs;
    const isDropped = this.#enqueue(now, packetBytes) === undefined;
    const gapMs = packetBytes / this.#bytesPerMs / this.#load;
    const chance = this.#rng.float();
    this.#arrivalMs += gapMs * (sender === 'random' ? -Math.log(1 - chance) : 0.95 + chance / 10);
    if (sender !== 'tcp') return;

    this.#load += gapMs / depthMs / 20;
    if (isDropped) this.#slowDownMs = Math.min(this.#slowDownMs, now + depthMs);
    if (now < this.#slowDownMs) return;
    this.#load *= 0.85;
    this.#slowDownMs = Infinity;
  }

  #enqueue(now: number, bytes: number): number | undefined {
    const { counts, depthMs, packetBytes } = this.#options;
    while ((this.#packets[0]?.leavesMs ?? Infinity) <= now) this.#bytes -= this.#packets.shift()!.bytes;

    const neededBytes = counts === 'bytes' ? this.#bytes + bytes : (this.#packets.length + 1) * packetBytes;
    if (neededBytes > depthMs * this.#bytesPerMs) {
      this.drops += 1;
      return undefined;
    }

    const leavesMs = (this.#packets.at(-1)?.leavesMs ?? now) + bytes / this.#bytesPerMs;
    this.#packets.push({ bytes, leavesMs });
    this.#bytes += bytes;
    return leavesMs;
  }
}
