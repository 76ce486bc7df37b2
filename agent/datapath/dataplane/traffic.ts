/**
 * Notifies listeners periodically while this host sends frames to other hosts, so that an idle host need not poll counters. The
 * core reports the first frame after an idle period (core-wasm/rings/transmit.ts).
 */
import { monotonicMs } from '../../platform/base/clock.ts';
import { Signal } from '../../platform/base/signal.ts';
import { readCounter } from './core.ts';
import type { Core } from './core.ts';

const NOTIFY_MS = 200;
/** Notifications stop after this much idle time. It exceeds the core's PAUSE_MS, so the core always reports the next frame. */
const QUIET_MS = 2_000;

export class Traffic {
  readonly #cores: () => readonly Core[];
  readonly active = new Signal();
  #timer: NodeJS.Timeout | undefined;
  #seen = 0;
  #seenMs = 0;

  constructor(cores: () => readonly Core[]) {
    this.#cores = cores;
  }

  /** Starts the notifications. Call this when the core reports traffic after an idle period. */
  begin(): void {
    if (this.#timer !== undefined) return;
    this.#seenMs = monotonicMs();
    this.#look();
  }

  end(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  #look(): void {
    const sent = this.#cores().reduce((sum, core) => sum + readCounter(core, 'COUNTER_TO_TUNNEL'), 0);
    const now = monotonicMs();
    if (sent !== this.#seen) this.#seenMs = now;
    this.#seen = sent;
    this.#timer = now - this.#seenMs > QUIET_MS ? undefined : setTimeout(() => this.#look(), NOTIFY_MS);
    this.active.emit();
  }
}
