import { FloodGuard } from './flood-guard.ts';

/**
 * Limits accepted streams, so that no host can use up all of them: an open connection costs the dialler nothing, and us one slot for ten seconds.
 *
 * An IP address of no live member gets 1/16 of the slots, all such addresses together 3/4; the rest is reserved for members. A member's IP gets half,
 * because several members and containers may share it. Addresses whose streams often fail or time out are muted.
 */
export interface StreamTicket {
  readonly ip: string;
  readonly isNonMember: boolean;
}

/** `busy`: all slots are in use; `crowded`: all slots available to this address are in use. */
export type StreamRefusal = 'muted' | 'busy' | 'crowded';

/** A stream that times out held its slot much longer than one that fails. */
const SILENCE_COST = 5;

export class StreamGate {
  readonly #maxStreams: number;
  readonly #isMember: (ip: string) => boolean;
  readonly #guard = new FloodGuard();
  readonly #byIp = new Map<string, number>();
  #total = 0;
  #nonMembers = 0;

  constructor(maxStreams: number, isMember: (ip: string) => boolean) {
    this.#maxStreams = maxStreams;
    this.#isMember = isMember;
  }

  /** Return a ticket by calling `leave`. */
  enter(now: number, ip: string): StreamTicket | StreamRefusal {
    if (this.#guard.isMuted(now, ip)) return 'muted';
    if (this.#total >= this.#maxStreams) return 'busy';
    const isNonMember = !this.#isMember(ip);
    const ofThisIp = this.#byIp.get(ip) ?? 0;
    if (ofThisIp >= this.#share(isNonMember ? 16 : 2)) return 'crowded';
    if (isNonMember && this.#nonMembers >= this.#maxStreams - this.#share(4)) return 'crowded';
    this.#byIp.set(ip, ofThisIp + 1);
    this.#total += 1;
    if (isNonMember) this.#nonMembers += 1;
    return { ip, isNonMember };
  }

  leave({ ip, isNonMember }: StreamTicket): void {
    const left = (this.#byIp.get(ip) ?? 0) - 1;
    if (left > 0) this.#byIp.set(ip, left);
    else this.#byIp.delete(ip);
    this.#total -= 1;
    if (isNonMember) this.#nonMembers -= 1;
  }

  /** The stream could not be decrypted. */
  failed(now: number, ip: string): void {
    this.#guard.failed(now, ip);
  }

  /** The stream timed out. Not charged to members, since a bad network causes that too. */
  silent(now: number, { ip, isNonMember }: StreamTicket): void {
    if (isNonMember) this.#guard.failed(now, ip, SILENCE_COST);
  }

  #share(part: number): number {
    return Math.ceil(this.#maxStreams / part);
  }
}
