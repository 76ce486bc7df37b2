/**
 * The virtual IPs that the names of one network hold on this host, in one subnet.
 *
 * A name takes its first free candidate (address.ts), but none before the highest position that another host
 * claims for it. Hosts that have chosen differently therefore move the name until all have the same address.
 * Clients are balanced on their own host, so their connections do not depend on that agreement.
 *
 * A client may keep an address for as long as it runs. A name that moves therefore also keeps each earlier
 * address that a client has resolved, and loses an address only to a container that has it.
 */
import { anyHolds, looksSpecial, parseAddress } from '../ipam/block.ts';
import type { Block } from '../ipam/block.ts';
import { addressText } from '../prefix.ts';
import type { Family } from '../prefix.ts';
import { Candidates } from './address.ts';

/** What decides the free addresses at one moment. */
export interface Surroundings {
  readonly reserved: readonly Block[];
  /** Whether a container has the address. */
  readonly isTaken: (ip: string) => boolean;
  /** The highest position that another host claims for each name. */
  readonly claimed: ReadonlyMap<string, number>;
}

export interface Hold {
  readonly ip: string;
  readonly address: bigint;
  readonly position: number;
  /** A client of this host may have resolved the address. */
  isResolved: boolean;
}

/** A name that has moved this often stays where it is, so that wrong claims cannot fill the block. */
const HOLDS_PER_NAME_MAX = 4;

export class AddressHolds {
  readonly family: Family;
  readonly block: Block;
  /** The holds of each name, by rising position. */
  readonly #byName = new Map<string, Hold[]>();
  readonly #held = new Set<bigint>();

  constructor(family: Family, block: Block) {
    this.family = family;
    this.block = block;
  }

  names(): IteratorObject<string> {
    return this.#byName.keys();
  }

  of(name: string): readonly Hold[] {
    return this.#byName.get(name) ?? [];
  }

  /** Adds a hold of the previous run. Ignores an address that is outside the block, or is held. */
  restore(name: string, ip: string): void {
    const address = parseAddress(ip, this.family);
    if (address === undefined || this.#held.has(address)) return;
    const position = new Candidates(this.block, name).positionOf(address);
    if (position !== undefined) this.#add(name, { ip, address, position, isResolved: true });
  }

  release(isOver: (name: string, hold: Hold) => boolean): void {
    for (const name of this.#byName.keys()) this.#releaseOf(name, (hold) => isOver(name, hold));
  }

  /** Gives each name its current address, in the order of `names`. A name that finds none is left out. */
  assign(names: readonly string[], { reserved, isTaken, claimed }: Surroundings): Map<string, Hold> {
    const claimedAddresses = new Set(
      Array.from(claimed, ([name, position]) => new Candidates(this.block, name).at(position)),
    );
    const isOpen = (address: bigint): boolean =>
      !this.#held.has(address) &&
      !looksSpecial(address, this.family) &&
      !anyHolds(reserved, address) &&
      !isTaken(addressText(address, this.family));
    const current = new Map<string, Hold>();
    // One search of a full block is enough for all names that no host claims.
    let isFull = false;

    for (const name of names) {
      const least = claimed.get(name);
      const usable = this.of(name).filter(({ address }) => !anyHolds(reserved, address));
      let hold = usable.at(-1);
      const isSettled = hold !== undefined && hold.position >= (least ?? 0);
      const mayMove = this.of(name).length < HOLDS_PER_NAME_MAX && (!isFull || least !== undefined);

      if (!isSettled && mayMove) {
        const isFree = (address: bigint, position: number): boolean =>
          (position === least || !claimedAddresses.has(address)) && isOpen(address);
        hold = this.#take(name, least ?? 0, isFree) ?? hold ?? this.#take(name, 0, isFree);
        isFull ||= hold === undefined;
      }
      this.#releaseOf(name, (each) => each !== hold && !each.isResolved);
      if (hold !== undefined) current.set(name, hold);
    }
    return current;
  }

  #take(
    name: string,
    from: number,
    isFree: (address: bigint, position: number) => boolean,
  ): Hold | undefined {
    const candidates = new Candidates(this.block, name);
    for (let position = from; position < candidates.count; position++) {
      const address = candidates.at(position);
      if (!isFree(address, position)) continue;

      const hold = { ip: addressText(address, this.family), address, position, isResolved: false };
      this.#add(name, hold);
      return hold;
    }
    return undefined;
  }

  #add(name: string, hold: Hold): void {
    const holds = [...this.of(name), hold].sort((a, b) => a.position - b.position);
    this.#byName.set(name, holds);
    this.#held.add(hold.address);
  }

  #releaseOf(name: string, isOver: (hold: Hold) => boolean): void {
    const over = this.of(name).filter(isOver);
    if (over.length === 0) return;

    for (const { address } of over) this.#held.delete(address);
    const kept = this.of(name).filter((hold) => !over.includes(hold));
    if (kept.length > 0) this.#byName.set(name, kept);
    else this.#byName.delete(name);
  }
}
