/**
 * Tracks which addresses of a pool are in use on this host, and finds free ones. Ownership is decided
 * elsewhere: callers pass the blocks.
 *
 * The subnet's first address, its last one (IPv4) and reserved ones (gateways) are never free.
 *
 * Operators number static addresses consecutively, and such an address brings its surrounding block to the
 * host that requests it. The neighbours of static addresses are therefore allocated last, also after the
 * static address was released. Only the service block comes after them (service-block.ts), and its virtual
 * IPs go only to a container that requests them.
 */
import type { Family } from '../prefix.ts';
import type { Block } from './block.ts';
import { anyHolds, endOf, halves, holds, looksSpecial, sizeOf, subtract, total } from './block.ts';
import type { Askers, Holder } from './holders.ts';
import { Holders } from './holders.ts';
import { serviceBlockOf } from './service-block.ts';

export interface SpaceOptions {
  readonly subnet: Block;
  /** The part of the subnet that is divided into ranges. The default is the whole subnet. */
  readonly shared?: Block;
  readonly family: Family;
  readonly reserved: readonly bigint[];
  /** Name of this host in `setSeen`. */
  readonly self?: string;
}

/** A search gives up after skipping this many addresses that `setSeen` reported. */
const SEEN_MAX = 65_536;
const EIGHTH_BITS = 3;
/**
 * The neighbours of an address are the aligned block of 256 addresses around it, or its eighth of a smaller
 * subnet.
 */
const NEIGHBOURS_BITS = 8;
const STATIC_BLOCKS_MAX = 256;
const NOBODY: Holder = { name: '', isFixed: false };

export class Space {
  readonly holders = new Holders();
  /** The addresses that containers of this host use outside its blocks. They are not in `used`. */
  readonly reclaimed = new Set<bigint>();
  readonly serviceBlock: Block | undefined;
  readonly #family: Family;
  readonly #self: string | undefined;
  readonly #special: readonly bigint[];
  readonly #used = new Set<bigint>();
  readonly #neighboursBits: bigint;
  /**
   * The first address of each block of neighbours that has had a static address. The least recent one is
   * first.
   */
  readonly #staticBlocks = new Set<bigint>();
  #seen: ReadonlyMap<bigint, string | undefined> = new Map();
  #virtual: ReadonlySet<bigint> = new Set();
  /** Caches the addresses that are used, seen, virtual or reserved for a container, in ascending order. */
  #sortedTaken: bigint[] | undefined;
  #next: bigint;

  constructor(options: SpaceOptions) {
    this.serviceBlock = serviceBlockOf(options.shared ?? options.subnet);
    this.#family = options.family;
    this.#self = options.self;
    this.#special = [...new Set([...edges(options), ...options.reserved])];
    this.#next = options.subnet.base;
    this.#neighboursBits = BigInt(Math.max(0, Math.min(NEIGHBOURS_BITS, options.subnet.bits - EIGHTH_BITS)));
  }

  get used(): ReadonlySet<bigint> {
    return this.#used;
  }

  /** The addresses in use that this host did not allocate. */
  get seen(): Iterable<bigint> {
    return this.#seen.keys();
  }

  get staticBlocks(): ReadonlySet<bigint> {
    return this.#staticBlocks;
  }

  /** Records that a container on this or another host has requested the address. */
  noteStatic(address: bigint): void {
    const base = this.#firstNeighbour(address);
    this.#staticBlocks.delete(base);
    this.#staticBlocks.add(base);
    if (this.#staticBlocks.size > STATIC_BLOCKS_MAX)
      this.#staticBlocks.delete(this.#staticBlocks.values().next().value!);
  }

  #firstNeighbour(address: bigint): bigint {
    return (address >> this.#neighboursBits) << this.#neighboursBits;
  }

  isUsed(address: bigint): boolean {
    return this.#used.has(address);
  }

  isSeenElsewhere(address: bigint): boolean {
    return this.#seen.has(address) && this.#seen.get(address) !== this.#self;
  }

  isSpecial(address: bigint): boolean {
    return this.#special.includes(address);
  }

  /**
   * Sets the addresses that are seen in use on the network, each with its host, or with undefined if several
   * hosts use it. Such an address is not allocated, and is transferred only to the host that uses it.
   */
  setSeen(seen: ReadonlyMap<bigint, string | undefined>): void {
    this.#seen = seen;
    this.#sortedTaken = undefined;
  }

  /** Sets the virtual IPs of the network's services. */
  setVirtual(virtual: ReadonlySet<bigint>): void {
    this.#virtual = virtual;
    this.#sortedTaken = undefined;
  }

  get virtualCount(): number {
    return this.#virtual.size;
  }

  /** The blocks without the service block. */
  outsideServices(blocks: readonly Block[]): readonly Block[] {
    return this.serviceBlock === undefined ? blocks : subtract(blocks, this.serviceBlock);
  }

  use(address: bigint, holder = NOBODY): void {
    this.reclaimed.delete(address);
    this.#used.add(address);
    this.holders.take(address, holder);
    this.#sortedTaken = undefined;
  }

  release(address: bigint): boolean {
    this.#sortedTaken = undefined;
    this.holders.release(address);
    return this.#used.delete(address) || this.reclaimed.delete(address);
  }

  /** Records that this host no longer owns an address in use. */
  disown(address: bigint): void {
    this.#used.delete(address);
    this.reclaimed.add(address);
    this.#sortedTaken = undefined;
  }

  keep(fixed: ReadonlyMap<bigint, string>): boolean {
    const isNews = this.holders.fix(fixed);
    if (isNews) this.#sortedTaken = undefined;
    return isNews;
  }

  /**
   * Finds a free address. It prefers one that an asker had before, then one that was never used, and then the
   * one that was released first. The neighbours of static addresses come after all of these, and the
   * service block last.
   */
  next(blocks: readonly Block[], askers: Askers = []): bigint | undefined {
    const isOurs = (address: bigint): boolean =>
      anyHolds(blocks, address) && !this.#used.has(address) && !this.#isExcluded(address);
    const isFree = (address: bigint): boolean => isOurs(address) && !this.#seen.has(address);
    // An address may still be announced for a moment after its release.
    const isFreeAgain = (address: bigint): boolean =>
      isFree(address) ||
      (this.#self !== undefined && this.#seen.get(address) === this.#self && isOurs(address));
    const find = (part: readonly Block[], isWanted: (address: bigint) => boolean): bigint | undefined =>
      this.#fresh(part, (address) => isWanted(address) && !looksSpecial(address, this.#family)) ??
      this.#fresh(part, isWanted) ??
      this.holders.oldest((address) => anyHolds(part, address) && isWanted(address) && isFree(address));
    const outside = this.outsideServices(blocks);
    const isApart = (address: bigint): boolean => !this.#staticBlocks.has(this.#firstNeighbour(address));
    return (
      this.holders.ofBefore(askers, isFreeAgain) ??
      (this.#staticBlocks.size > 0 ? find(outside, isApart) : undefined) ??
      find(outside, () => true) ??
      find(blocks, () => true)
    );
  }

  /** A former address of an asker that a service has taken since its release. */
  lostToService(askers: Askers): bigint | undefined {
    return this.holders.ofBefore(askers, (address) => this.#virtual.has(address));
  }

  #isExcluded(address: bigint): boolean {
    return this.isSpecial(address) || this.#virtual.has(address);
  }

  #fresh(blocks: readonly Block[], isWanted: (address: bigint) => boolean): bigint | undefined {
    const from = this.#next;
    const found =
      this.#scan(blocks, isWanted, from, undefined) ?? this.#scan(blocks, isWanted, undefined, from);
    if (found !== undefined) this.#next = found + 1n;
    return found;
  }

  #scan(
    blocks: readonly Block[],
    isWanted: (address: bigint) => boolean,
    from: bigint | undefined,
    to: bigint | undefined,
  ): bigint | undefined {
    let seen = 0;
    for (const block of blocks) {
      const end = to !== undefined && to < endOf(block) ? to : endOf(block);
      for (
        let address = from !== undefined && from > block.base ? from : block.base;
        address < end;
        address++
      ) {
        if (this.#used.has(address) || this.#isExcluded(address)) continue;
        if (this.holders.past.has(address) || !isWanted(address)) continue;
        if (!this.#seen.has(address)) return address;
        if (++seen > SEEN_MAX) return undefined;
      }
    }
    return undefined;
  }

  /** Whether `next` finds an address. Unlike `count`, it leaves out seen and virtual ones. */
  hasFree(blocks: readonly Block[]): boolean {
    const taken = new Set([...this.#ascending(), ...this.#special]);
    return total(blocks) > [...taken].filter((address) => anyHolds(blocks, address)).length;
  }

  /** Number of free addresses in disjoint blocks. */
  count(blocks: readonly Block[]): bigint {
    let taken = 0;
    for (const address of this.holders.kept)
      if (!this.isSpecial(address) && anyHolds(blocks, address)) taken++;
    for (const address of this.#used) if (anyHolds(blocks, address)) taken++;
    for (const address of this.#special) if (!this.#used.has(address) && anyHolds(blocks, address)) taken++;
    return total(blocks) - BigInt(taken);
  }

  /**
   * The largest block of up to `maxBits` host bits that has no address in use. Among equally large ones, the
   * highest is chosen. Special addresses don't count as in use, because no host allocates them, but a block
   * must have another address too.
   */
  largestFree(blocks: readonly Block[], maxBits = 128): Block | undefined {
    let best: Block | undefined;
    for (const block of blocks) {
      const found = this.#largestIn(block, maxBits, best?.bits ?? -1);
      if (found !== undefined && (best === undefined || found.bits >= best.bits)) best = found;
    }
    return best;
  }

  #largestIn(block: Block, maxBits: number, atLeast: number): Block | undefined {
    if (Math.min(block.bits, maxBits) < atLeast) return undefined;
    if (block.bits <= maxBits && this.#isFree(block)) return this.#isAllSpecial(block) ? undefined : block;
    if (block.bits === 0) return undefined;
    const [low, high] = halves(block);
    const a = this.#largestIn(high, maxBits, atLeast);
    const b = this.#largestIn(low, maxBits, Math.max(atLeast, (a?.bits ?? -1) + 1));
    return b !== undefined && (a === undefined || b.bits > a.bits) ? b : a;
  }

  #isAllSpecial(block: Block): boolean {
    return sizeOf(block) === BigInt(this.#special.filter((address) => holds(block, address)).length);
  }

  #isFree(block: Block, taken = this.#ascending()): boolean {
    let low = 0;
    let high = taken.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (taken[middle]! < block.base) low = middle + 1;
      else high = middle;
    }
    return low >= taken.length || taken[low]! >= endOf(block);
  }

  #ascending(): readonly bigint[] {
    this.#sortedTaken ??= [...this.#used, ...this.#seen.keys(), ...this.holders.kept, ...this.#virtual].sort(
      (a, b) => (a < b ? -1 : a > b ? 1 : 0),
    );
    return this.#sortedTaken;
  }

  /**
   * The block to transfer. One with `bits` host bits is cut from the smallest block that has room for it.
   * Otherwise it is half of the free addresses if they are contiguous, else the largest free block. A donor
   * gives its last address too, so that any host can fill the subnet.
   */
  toGive(blocks: readonly Block[], bits?: number): Block | undefined {
    const free = this.count(blocks);
    for (const block of bits === undefined ? [] : blocks.toSorted((a, b) => a.bits - b.bits)) {
      const part = this.largestFree([block], bits);
      if (part !== undefined && part.bits === bits && !isMoreThanHalf(part, free)) return part;
    }
    const largest = this.largestFree(blocks);
    if (largest === undefined || largest.bits === 0 || !isMoreThanHalf(largest, free)) return largest;
    return this.largestFree([largest], largest.bits - 1);
  }

  /**
   * The blocks that could be transferred for a requested address, each twice the size of the one before.
   * Cutting out only the address would leave the donor one fragment per host bit, so the smallest choice is
   * an eighth of the donor's block where that much is free, unless the requester names a size. The largest is
   * the whole free block, or half of all free addresses.
   */
  toGiveAt(blocks: readonly Block[], address: bigint, to: string, wantedBits?: number): Block[] {
    const { kept } = this.holders;
    const taken = this.#ascending().filter(
      (each) =>
        this.#used.has(each) ||
        (this.#seen.has(each) && this.#seen.get(each) !== to) ||
        // If the requested address is reserved for a container here, that container has probably moved to the
        // requester.
        (kept.has(each) && each !== address),
    );
    const piece = blocks.find((block) => holds(block, address));
    if (piece === undefined || this.isSpecial(address)) return [];
    const free = this.count(blocks);
    const around: Block[] = [];
    for (let bits = 0; bits <= piece.bits; bits++) {
      const block = { base: address - (address % (1n << BigInt(bits))), bits };
      if (!this.#isFree(block, taken) || (bits > 0 && isMoreThanHalf(block, free))) break;
      around.push(block);
    }
    return around.slice(Math.max(0, Math.min(around.length - 1, wantedBits ?? piece.bits - EIGHTH_BITS)));
  }
}

/** Tolerance, so that a few addresses in use don't reduce the transfer from a half to a quarter. */
const isMoreThanHalf = (block: Block, free: bigint): boolean => sizeOf(block) * 2n > free + free / 8n;

function edges({ subnet, family }: SpaceOptions): bigint[] {
  // Subnets of one or two addresses have hosts only (RFC 3021, RFC 6164).
  if (subnet.bits < 2) return [];
  return family === 4 ? [subnet.base, endOf(subnet) - 1n] : [subnet.base];
}
