/**
 * Send queue with a rate limit: a token bucket over three classes, the most urgent first.
 *
 * A message may overdraw the bucket (a DELTA chunk can exceed a second's worth); the next one then waits
 * until the debt is repaid. Each class has a size limit. Messages above it are dropped and counted, which
 * only costs time, because HEADS, PULL and SYNC repair the loss. Snapshots are not queued: their chunks are
 * created when nothing else is waiting.
 */
import type { FaultInjector } from '../../env.ts';
import type { StateTransmit } from '../interface.ts';

export const URGENCY = { control: 0, own: 1, forward: 2 } as const;
export type Urgency = (typeof URGENCY)[keyof typeof URGENCY];

/**
 * The size limit of each class. Control messages are small, while own writes go to up to 32 peers and come in
 * bursts.
 */
const QUEUE_BYTES = [1 << 20, 8 << 20, 4 << 20] as const;
/** Estimate for IP, UDP and memberlist headers. */
const OVERHEAD_BYTES = 40;
/** Sent messages are removed from the array after this many, if the queue never runs empty. */
const COMPACT_AT = 1_024;

export class Outbox {
  readonly #rateBytes: number;
  readonly #burstBytes: number;
  readonly #queues: StateTransmit[][] = [[], [], []];
  readonly #heads = [0, 0, 0];
  readonly #queuedBytes = [0, 0, 0];
  readonly #ready: StateTransmit[] = [];
  readonly #drop: (bytes: number) => void;
  readonly #fault: FaultInjector | undefined;
  #tokens: number;
  #filledMs: number | undefined;
  /** Returns the next chunk of a snapshot; undefined if there is none. */
  bulk: () => StateTransmit | undefined = () => undefined;
  hasBulk: () => boolean = () => false;

  constructor(rateBytes: number, burstBytes: number, drop: (bytes: number) => void, fault?: FaultInjector) {
    this.#rateBytes = rateBytes;
    this.#burstBytes = burstBytes;
    this.#tokens = burstBytes;
    this.#drop = drop;
    this.#fault = fault;
  }

  send(urgency: Urgency, to: string, bytes: Uint8Array, reliable: boolean): void {
    const isFull = this.#queuedBytes[urgency]! + bytes.length > QUEUE_BYTES[urgency];
    if (isFull || this.#fault?.('outbox.full') === true) {
      this.#drop(bytes.length);
      return;
    }
    this.#queuedBytes[urgency]! += bytes.length;
    this.#queues[urgency]!.push({ to, bytes, reliable });
  }

  /** Whether these copies of a message would leave half of the bucket for other traffic. */
  canAfford(now: number, bytes: number, copies: number): boolean {
    this.#fill(now);
    const left = this.#tokens - this.#queuedBytes[URGENCY.own]!;
    return left - copies * (bytes + OVERHEAD_BYTES) >= this.#burstBytes / 2;
  }

  /** Passes messages to `poll` as the bucket allows. Call after everything that may have sent. */
  release(now: number): void {
    this.#fill(now);
    while (this.#tokens > 0) {
      const next = this.#next();
      if (next === undefined) return;
      this.#tokens -= next.bytes.length + OVERHEAD_BYTES;
      this.#ready.push(next);
    }
  }

  poll(): StateTransmit | undefined {
    return this.#ready.shift();
  }

  /** When more can be sent; Infinity if nothing is waiting. */
  nextDeadline(now: number): number {
    const waits = this.#queuedBytes.some((bytes) => bytes > 0) || this.hasBulk();
    if (!waits || this.#filledMs === undefined) return waits ? now : Infinity;
    return this.#filledMs + Math.max(1, Math.ceil(((1 - this.#tokens) * 1_000) / this.#rateBytes));
  }

  #fill(now: number): void {
    const elapsed = now - (this.#filledMs ?? now);
    this.#filledMs = now;
    this.#tokens = Math.min(this.#burstBytes, this.#tokens + (elapsed * this.#rateBytes) / 1_000);
  }

  #next(): StateTransmit | undefined {
    for (let urgency = 0; urgency < this.#queues.length; urgency++) {
      const queue = this.#queues[urgency]!;
      const head = this.#heads[urgency]!;
      const message = queue[head];
      if (message === undefined) continue;
      this.#queuedBytes[urgency]! -= message.bytes.length;
      this.#heads[urgency] = head + 1;
      if (head + 1 === queue.length) {
        this.#queues[urgency] = [];
        this.#heads[urgency] = 0;
      } else if (head > COMPACT_AT) {
        queue.splice(0, head + 1);
        this.#heads[urgency] = 0;
      }
      return message;
    }
    return this.bulk();
  }
}
