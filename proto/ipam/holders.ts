/**
 * Remembers which container has or had each address. As with a DHCP server (RFC 2131, section 4.3.1), a
 * returning container gets its former address, and other containers get such an address last. A container's
 * static address is never given to a container that did not request it.
 */
export interface Holder {
  /** The container's name, or empty if it is unknown. */
  readonly name: string;
  /** The container has this address as its static address. */
  readonly isFixed: boolean;
}

/**
 * The names of the containers that a request may be for. With `any`, it may be for any container that had an
 * address.
 */
export type Askers = readonly string[] | 'any';

/** Limits the released addresses that are remembered. The one released first is forgotten first. */
const PAST_MAX = 1_024;

export class Holders {
  readonly #now = new Map<bigint, Holder>();
  /** The last holder of each released address, in order of release. */
  readonly #past = new Map<bigint, Holder>();
  /** The static addresses of containers that are not running. */
  readonly #kept = new Set<bigint>();

  get now(): ReadonlyMap<bigint, Holder> {
    return this.#now;
  }

  get past(): ReadonlyMap<bigint, Holder> {
    return this.#past;
  }

  get kept(): ReadonlySet<bigint> {
    return this.#kept;
  }

  take(address: bigint, holder: Holder): void {
    this.forget(address);
    this.#now.set(address, holder);
  }

  release(address: bigint): void {
    const holder = this.#now.get(address);
    if (holder === undefined) return;
    this.#now.delete(address);
    this.keep(address, holder);
  }

  /** Records the last container of a free address. */
  keep(address: bigint, holder: Holder): void {
    this.forget(address);
    this.#past.set(address, holder);
    if (holder.isFixed) this.#kept.add(address);
    if (this.#past.size > PAST_MAX) this.forget(this.#past.keys().next().value!);
  }

  /** Forgets the last container of a free address. */
  forget(address: bigint): void {
    this.#past.delete(address);
    this.#kept.delete(address);
  }

  /** Sets the container of an address in use. Returns whether that changed anything. */
  name(address: bigint, name: string): boolean {
    const holder = this.#now.get(address);
    if (holder === undefined || holder.name === name) return false;
    this.#now.set(address, { ...holder, name });
    return true;
  }

  /**
   * Replaces the static addresses that are reserved for containers. Returns whether that changed anything.
   */
  fix(fixed: ReadonlyMap<bigint, string>): boolean {
    let isNews = false;
    for (const address of this.#kept) {
      if (fixed.has(address)) continue;
      this.#past.set(address, { ...this.#past.get(address)!, isFixed: false });
      this.#kept.delete(address);
      isNews = true;
    }
    for (const [address, name] of fixed) {
      const past = this.#past.get(address);
      if (this.#now.has(address) || (past?.isFixed === true && past.name === name)) continue;
      this.keep(address, { name, isFixed: true });
      isNews = true;
    }
    return isNews;
  }

  /**
   * Finds a former address of one of the askers. Among named containers, the address released first is
   * chosen, because containers that restart together tend to start in the order in which they stopped. With
   * `any`, the address released last is chosen, because its container is the most likely one to be
   * restarting.
   */
  ofBefore(askers: Askers, isFree: (address: bigint) => boolean): bigint | undefined {
    if (askers !== 'any' && askers.length === 0) return undefined;
    const isMeant = ([address, { name, isFixed }]: [bigint, Holder]): boolean =>
      !isFixed && (askers === 'any' || askers.includes(name)) && isFree(address);
    const past = [...this.#past];
    return (askers === 'any' ? past.findLast(isMeant) : past.find(isMeant))?.[0];
  }

  /** The unreserved address that was released first. */
  oldest(isFree: (address: bigint) => boolean): bigint | undefined {
    for (const [address, { isFixed }] of this.#past) if (!isFixed && isFree(address)) return address;
    return undefined;
  }
}
