/**
 * Watches for the return of the original machine while this host uses its state and name. After a day the state belongs
 * to this machine.
 */
export interface OriginWatchOptions {
  readonly isBack: () => Promise<boolean>;
  /** Called once, as the last call. */
  readonly onBack: () => void;
  readonly onSettled: () => void;
}

const CHECK_INTERVAL_MS = 5_000;
const SETTLED_AFTER_MS = 24 * 3600 * 1000;

export class OriginWatch {
  readonly #options: OriginWatchOptions;
  readonly #look: NodeJS.Timeout;
  #looksLeft = SETTLED_AFTER_MS / CHECK_INTERVAL_MS;
  #isClosed = false;

  constructor(options: OriginWatchOptions) {
    this.#options = options;
    this.#look = setInterval(() => void this.#ask(), CHECK_INTERVAL_MS);
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#look);
  }

  async #ask(): Promise<void> {
    const isBack = await this.#options.isBack();
    if (this.#isClosed || (!isBack && --this.#looksLeft > 0)) return;
    this.close();
    if (isBack) this.#options.onBack();
    else this.#options.onSettled();
  }
}
