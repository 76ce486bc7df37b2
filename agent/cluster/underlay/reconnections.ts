/**
 * Counts the uplinks to each host that were lost soon after they had opened. On a path that drops large
 * packets, the handshake succeeds and the connection then stalls, so the uplink is open at almost any moment.
 */

/** A stalled uplink is replaced after about 7 s. One that is replaced sooner was closed on purpose. */
const LIFETIME_MS = { min: 5_000, max: 20_000 };

export class Reconnections {
  readonly #byHost = new Map<string, { readonly openedMs: number; readonly losses: number }>();

  noteOpened(nowMs: number, host: string): void {
    this.#expire(nowMs);
    const { openedMs = nowMs, losses = 0 } = this.#byHost.get(host) ?? {};
    this.#byHost.set(host, { openedMs: nowMs, losses: losses + Number(nowMs - openedMs >= LIFETIME_MS.min) });
  }

  /** The losses in a row. The count ends when an uplink lasts, or no new one opens. */
  losses(nowMs: number, host: string): number {
    this.#expire(nowMs);
    return this.#byHost.get(host)?.losses ?? 0;
  }

  #expire(nowMs: number): void {
    for (const [host, { openedMs }] of this.#byHost)
      if (nowMs - openedMs > LIFETIME_MS.max) this.#byHost.delete(host);
  }
}
