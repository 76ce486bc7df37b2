/**
 * Requests gossip keys that other members of a closed cluster announce and this host lacks, from a random
 * holder.
 */
import { backoffMs } from '../backoff.ts';
import type { Rng } from '../env.ts';
import { memoized } from '../maps.ts';
import { below } from '../rng.ts';
import type { KeyHolder } from './recent-primaries.ts';

const RETRY_FROM_MS = 1_000;
const RETRY_TO_MS = 30_000;

interface Request {
  /**
   * When to ask next. Infinity once a holder has answered, because a key that it did not send is outdated.
   */
  nextMs: number;
  tries: number;
  asked?: string;
}

/** About this many hosts ask each holder at a time, or all would meet at the creator of a new key. */
const ASKERS_PER_HOLDER = 12;

/** The names of the holders, by fingerprint. */
const holdersAmong = memoized((live: readonly KeyHolder[]) => {
  const holders = new Map<string, string[]>();
  for (const { name, keys } of live)
    for (const key of keys) holders.getOrInsertComputed(key, () => []).push(name);
  return holders;
});

export class KeyRequests {
  readonly #rng: Rng;
  /** By the fingerprints that members announce. */
  readonly #requests = new Map<string, Request>();

  constructor(rng: Rng) {
    this.#rng = rng;
  }

  /** Asks at most one member. `ask` returns false if it could not start a request. */
  run(
    now: number,
    held: readonly string[],
    live: readonly KeyHolder[],
    ask: (name: string) => boolean,
    slowdown = 1,
  ): void {
    const holders = holdersAmong(live);
    for (const key of this.#requests.keys()) if (!holders.has(key)) this.#requests.delete(key);
    // This host may delete a key before the others do. It must not ask for that key again.
    for (const key of held) this.#requests.set(key, { nextMs: Infinity, tries: 0 });
    for (const [fingerprint, names] of holders) {
      const request = this.#requests.getOrInsertComputed(fingerprint, (): Request => ({
        nextMs: 0,
        tries: 0,
      }));
      if (now < request.nextMs) continue;
      const share = (ASKERS_PER_HOLDER * names.length) / live.length / slowdown;
      if (share < 1 && request.tries === 0 && this.#rng.float() > share) {
        request.nextMs = now + RETRY_FROM_MS;
        continue;
      }
      const name = names[below(this.#rng, names.length)]!;
      if (!ask(name)) continue;
      request.asked = name;
      request.nextMs = now + backoffMs(RETRY_FROM_MS * slowdown, request.tries++, RETRY_TO_MS);
      return;
    }
  }

  /** This member has handed over its keys. */
  answered(name: string): void {
    for (const request of this.#requests.values()) if (request.asked === name) request.nextMs = Infinity;
  }

  /** Call when the revocations have changed, because keys that were refused before may be fit now. */
  reset(): void {
    this.#requests.clear();
  }
}
