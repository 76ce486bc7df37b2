/** Exponential backoff for restarting a worker. The delay is reset once no worker has died for CALM_MS. */
const FIRST_MS = 10;
const LAST_MS = 1_000;
const CALM_MS = 10_000;

export class RestartPause {
  #pauseMs = FIRST_MS;
  #diedMs = -Infinity;

  next(now: number): number {
    this.#pauseMs = now - this.#diedMs > CALM_MS ? FIRST_MS : Math.min(this.#pauseMs * 2, LAST_MS);
    this.#diedMs = now;
    return this.#pauseMs;
  }
}
