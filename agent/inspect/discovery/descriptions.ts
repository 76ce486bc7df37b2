/**
 * Keeps the verified descriptions of one network's containers, and fetches the missing ones from their hosts.
 * Each host has its own request, pause and memory limit, so that a silent or hostile one costs the others
 * nothing. Nothing is sent while no description is missing.
 */
import { backoffMs } from '../../../proto/backoff.ts';
import type { Winner } from '../../../proto/view/network-table.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { SMALL_REQUESTS_AT_ONCE } from '../../cluster/gossip/ask-hosts.ts';
import { digestOf, factsOf } from '../../overlay/endpoints/description.ts';
import type { ContainerFacts } from '../../overlay/endpoints/description.ts';

export const HOST_MAX_BYTES = 8 << 20;
const PAUSE_MS = { from: 250, max: 4_000 };

/** An endpoint whose record announces a description. */
export type Described = Winner & { readonly digest: string };

/** Resolves to the texts that a host has for these digests. Never rejects. */
export type Fetch = (host: string, digests: readonly string[]) => Promise<readonly string[]>;

interface Owner {
  /** By digest. */
  readonly known: Map<string, { readonly facts: ContainerFacts; readonly bytes: number }>;
  bytes: number;
  /** The number of consecutive requests that brought nothing. */
  failures: number;
  /** Infinity while a request is under way. */
  dueMs: number;
}

export class Descriptions {
  readonly #fetch: Fetch;
  readonly #onFetched: () => void;
  readonly #owners = new Map<string, Owner>();
  #requests = 0;

  constructor(fetch: Fetch, onFetched: () => void) {
    this.#fetch = fetch;
    this.#onFetched = onFetched;
  }

  of({ owner, digest }: Described): ContainerFacts | undefined {
    return this.#owners.get(owner)?.known.get(digest)?.facts;
  }

  /** Why a host's missing descriptions do not arrive. Undefined while they are simply under way. */
  obstacle(host: string): 'full' | 'no-answer' | undefined {
    const { bytes = 0, failures = 0 } = this.#owners.get(host) ?? {};
    if (bytes >= HOST_MAX_BYTES) return 'full';
    return failures > 1 ? 'no-answer' : undefined;
  }

  /** Asks for the missing descriptions of these endpoints, and forgets those of all others. */
  follow(endpoints: readonly Described[]): void {
    const byOwner = new Map<string, Described[]>();
    for (const endpoint of endpoints) byOwner.getOrInsertComputed(endpoint.owner, () => []).push(endpoint);
    for (const host of this.#owners.keys()) if (!byOwner.has(host)) this.#owners.delete(host);
    for (const [host, own] of byOwner) {
      const owner = this.#owners.getOrInsertComputed(host, () => ({
        known: new Map(),
        bytes: 0,
        failures: 0,
        dueMs: 0,
      }));
      const wanted = new Set(own.map(({ digest }) => digest));
      for (const [digest, { bytes }] of owner.known) {
        if (wanted.delete(digest)) continue;
        owner.known.delete(digest);
        owner.bytes -= bytes;
      }
      const mayAsk = owner.bytes < HOST_MAX_BYTES && this.#requests < SMALL_REQUESTS_AT_ONCE;
      const isUp = own.some(({ held }) => !held);
      if (wanted.size > 0 && isUp && mayAsk && monotonicMs() >= owner.dueMs)
        void this.#ask(host, owner, wanted);
    }
  }

  async #ask(host: string, owner: Owner, wanted: Set<string>): Promise<void> {
    const count = wanted.size;
    owner.dueMs = Infinity;
    this.#requests++;
    for (const text of await this.#fetch(host, [...wanted])) {
      const digest = digestOf(text);
      const facts = wanted.has(digest) ? factsOf(text) : undefined;
      if (facts === undefined) continue;
      const bytes = Buffer.byteLength(text);
      wanted.delete(digest);
      owner.known.set(digest, { facts, bytes });
      owner.bytes += bytes;
    }
    this.#requests--;
    owner.failures = wanted.size < count ? 0 : owner.failures + 1;
    const pauseMs = owner.failures === 0 ? 0 : backoffMs(PAUSE_MS.from, owner.failures - 1, PAUSE_MS.max);
    owner.dueMs = monotonicMs() + pauseMs;
    this.#onFetched();
  }
}
