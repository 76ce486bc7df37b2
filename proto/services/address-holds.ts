/**
 * The virtual IPs that the names of one network hold on this host, in one subnet.
 *
 * A name takes its first free candidate (address.ts), but none before the highest position that another host
 * claims for it. Hosts that have chosen differently therefore move the name until all have the same address.
 * If hosts have given one address to two names, the name that sorts last yields. Without that rule, hosts
 * that act at the same time would move the two names past each other up to the end of the block.
 * Clients are balanced on their own host, so their connections do not depend on the agreement.
 *
 * A client may keep an address for as long as it runs. A name that moves therefore also keeps each earlier
 * address that a client has resolved, and loses an address only to a container that has it.
 */
import { anyHolds, looksSpecial, parseAddress, sizeOf } from '../ipam/block.ts';
import type { Block } from '../ipam/block.ts';
import { addressText } from '../prefix.ts';
import type { Family } from '../prefix.ts';
import type { AddressClaim } from './address-claims.ts';
import { Candidates } from './address.ts';

/** What decides the free addresses at one moment. */
export interface Surroundings {
  readonly reserved: readonly Block[];
  /** Whether a container has the address. */
  readonly isTaken: (ip: string) => boolean;
  /** The claims of the other hosts in this subnet. */
  readonly claims: readonly Position[];
}

type Position = Pick<AddressClaim, 'name' | 'position'>;

/** What follows from the choices of all hosts. */
interface Targets {
  /** The highest position of each name. */
  readonly positions: ReadonlyMap<string, number>;
  /** The name that gets the address at each of these positions. */
  readonly owners: ReadonlyMap<bigint, string>;
  /** The names whose address goes to another name, in sorted order. */
  readonly yielding: ReadonlySet<string>;
}

export interface Hold {
  readonly ip: string;
  readonly address: bigint;
  readonly position: number;
  /** A client of this host may have resolved the address. */
  isResolved: boolean;
}

/** A name with this many resolved addresses stays where it is, so that wrong claims cannot fill the block. */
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
  assign(names: readonly string[], { reserved, isTaken, claims }: Surroundings): Map<string, Hold> {
    const usableOf = (name: string): Hold | undefined =>
      this.of(name).findLast(({ address }) => !anyHolds(reserved, address));
    const own = names.flatMap((name) => {
      const hold = usableOf(name);
      return hold === undefined ? [] : { name, position: hold.position };
    });
    const { positions, owners, yielding } = this.#compare([...own, ...claims]);
    const mayHave = (name: string, address: bigint): boolean => (owners.get(address) ?? name) === name;
    const isOpen = (address: bigint): boolean =>
      !this.#held.has(address) &&
      !looksSpecial(address, this.family) &&
      !anyHolds(reserved, address) &&
      !isTaken(addressText(address, this.family));
    const current = new Map<string, Hold>();
    // One search of a full block is enough for all names that no host claims.
    let isFull = false;

    // The yielding names go first, so that all hosts move them alike, and their addresses become free.
    const known = new Set(names);
    for (const name of new Set([...yielding.intersection(known), ...names])) {
      const least = positions.get(name);
      this.#releaseOf(name, ({ address, isResolved }) => !isResolved && !mayHave(name, address));
      let hold = usableOf(name);
      const isSettled = hold !== undefined && hold.position === least && !yielding.has(name);
      const hasRoom = this.of(name).filter(({ isResolved }) => isResolved).length < HOLDS_PER_NAME_MAX;

      if (!isSettled && hasRoom && (!isFull || least !== undefined)) {
        const isFree = (address: bigint): boolean => mayHave(name, address) && isOpen(address);
        hold = this.#take(name, least ?? 0, isFree) ?? hold ?? this.#take(name, 0, isFree);
        isFull ||= hold === undefined;
      }
      this.#releaseOf(name, (each) => each !== hold && !each.isResolved);
      if (hold !== undefined) current.set(name, hold);
    }
    return current;
  }

  /** A position beyond the block counts as none, because it would hide the true claims. */
  #compare(claims: readonly Position[]): Targets {
    const count = Number(sizeOf(this.block));
    const positions = new Map<string, number>();
    for (const { name, position } of claims)
      if (position < count) positions.set(name, Math.max(position, positions.get(name) ?? 0));

    const owners = new Map<bigint, string>();
    const yielding = new Set<string>();
    for (const name of [...positions.keys()].sort()) {
      const address = new Candidates(this.block, name).at(positions.get(name)!);
      if (owners.getOrInsert(address, name) !== name) yielding.add(name);
    }
    return { positions, owners, yielding };
  }

  #take(name: string, from: number, isFree: (address: bigint) => boolean): Hold | undefined {
    const candidates = new Candidates(this.block, name);
    for (let position = from; position < candidates.count; position++) {
      const address = candidates.at(position);
      if (!isFree(address)) continue;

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
