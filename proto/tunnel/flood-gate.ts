import type { Address } from '../env.ts';
import { TokenBucket } from '../token-bucket.ts';

/**
 * Protects this host against floods of initiations: each one must pass here before expensive computations.
 *
 * There are three limits. MAC checks a second, for all senders. Diffie-Hellman operations a second, first
 * come first served, which is enough without a flood; when they are used up, the same number again for
 * senders that proved their address, with a share for each address. Cookie replies a second; the exact
 * address of a known peer has some of its own, which packets with forged ports can't use up. A repeated
 * initiation from the same address costs only a lookup. Memory: two generations of known initiations, and two
 * buckets for each address of a known peer.
 */
export interface FloodLimits {
  readonly macsPerSecond: number;
  readonly dhPerSecond: number;
  readonly cookiesPerSecond: number;
}

export type Admission = 'go' | 'cookie' | 'repeated' | 'busy';

/** X25519 operations for answering one initiation: es, the ephemeral key, ee, se. */
export const DH_PER_ANSWER = 4;
const SEEN_PER_GENERATION = 4096;
const ANSWERS_PER_SECOND_AND_ADDRESS = 2;
const ANSWERS_AT_ONCE_AND_ADDRESS = 10;
const COOKIES_PER_SECOND_AND_ADDRESS = 5;

interface Share {
  readonly answers: TokenBucket;
  readonly cookies: TokenBucket;
}

export class FloodGate {
  readonly #macs: TokenBucket;
  readonly #anybody: TokenBucket;
  readonly #proven: TokenBucket;
  readonly #cookies: TokenBucket;
  readonly #shares = new Map<string, Share>();
  #seen = new Set<string>();
  #seenBefore = new Set<string>();

  constructor({ macsPerSecond, dhPerSecond, cookiesPerSecond }: FloodLimits) {
    this.#macs = new TokenBucket(macsPerSecond, macsPerSecond / 4);
    this.#anybody = new TokenBucket(dhPerSecond, dhPerSecond);
    this.#proven = new TokenBucket(dhPerSecond, dhPerSecond);
    this.#cookies = new TokenBucket(cookiesPerSecond, cookiesPerSecond);
  }

  /** Whether a mac1 can be checked now. */
  mayCheckMac(now: number): boolean {
    return this.#macs.take(now, 1);
  }

  /**
   * Decides about an initiation with a valid mac1. `isKnownAddress`: a known peer has exactly this address
   * and port.
   */
  admit(
    now: number,
    mac1: Uint8Array,
    from: Address,
    isKnownAddress: boolean,
    isProven: () => boolean,
  ): Admission {
    const name = `${from.ip} ${mac1.join(' ')}`;
    if (this.#seen.has(name) || this.#seenBefore.has(name)) return 'repeated';
    const admission = this.#verdict(now, from, isKnownAddress, isProven);
    if (admission !== 'busy') this.#remember(name);
    return admission;
  }

  /** Call when the last peer at this address is gone. */
  forget(ip: string): void {
    this.#shares.delete(ip);
  }

  #verdict(now: number, from: Address, isKnownAddress: boolean, isProven: () => boolean): Admission {
    if (this.#anybody.take(now, DH_PER_ANSWER)) return 'go';
    const { answers, cookies } = this.#shareOf(from.ip);
    if (!isProven())
      return (isKnownAddress && cookies.take(now, 1)) || this.#cookies.take(now, 1) ? 'cookie' : 'busy';
    return answers.take(now, 1) && this.#proven.take(now, DH_PER_ANSWER) ? 'go' : 'busy';
  }

  #shareOf(ip: string): Share {
    return this.#shares.getOrInsertComputed(ip, () => ({
      answers: new TokenBucket(ANSWERS_PER_SECOND_AND_ADDRESS, ANSWERS_AT_ONCE_AND_ADDRESS),
      cookies: new TokenBucket(COOKIES_PER_SECOND_AND_ADDRESS, COOKIES_PER_SECOND_AND_ADDRESS),
    }));
  }

  #remember(name: string): void {
    if (this.#seen.size >= SEEN_PER_GENERATION) {
      this.#seenBefore = this.#seen;
      this.#seen = new Set();
    }
    this.#seen.add(name);
  }
}
