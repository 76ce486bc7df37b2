/**
 * Gives the services of a network their virtual IPs, and keeps these working for clients that resolved a name
 * once, while the name's containers come and go.
 *
 * A name that has been a service, here or on a host that claims an address for it, holds its virtual IPs for
 * as long as it has a container, and for an hour after the last one. address-holds.ts chooses the addresses.
 */
import type { Family } from '../prefix.ts';
import type { ForwardingView } from '../view/forwarding.ts';
import type { AddressClaim } from './address-claims.ts';
import { AddressHolds } from './address-holds.ts';
import type { Hold } from './address-holds.ts';
import type { AddressSpace } from './address.ts';
import { backendsOf } from './backends.ts';
import type { Backend } from './backends.ts';
import { NetworkServices } from './services.ts';
import type { Service, SharedName } from './services.ts';

/** A name with all the virtual IPs that lead to it. */
export interface HeldName {
  readonly name: string;
  readonly addresses: readonly string[];
}

export interface BalancedName extends HeldName {
  readonly backends: readonly Backend[];
}

export interface Situation {
  /** The network's subnets. Undefined while its definition is unknown, and then no hold changes. */
  readonly spaces: readonly AddressSpace[] | undefined;
  /** Whether a container has the address. */
  readonly isTaken: (ip: string) => boolean;
  /** The claims of the other hosts. */
  readonly claims: readonly AddressClaim[];
  /** Whether the records of all hosts in the network have arrived. */
  readonly isComplete: boolean;
}

export interface BalancedNames {
  readonly services: ReadonlyMap<string, Service>;
  /** The names that hold a virtual IP, including those with one container or none. */
  readonly held: ReadonlyMap<string, BalancedName>;
  /** The claims of this host. It has none until it has had the records of all hosts. */
  readonly claims: readonly AddressClaim[];
}

export const HOLD_MS = 3_600_000;

export class StableAddresses {
  readonly #view: Pick<ForwardingView, 'named'>;
  readonly #source: NetworkServices;
  /** The holds of the previous run, until the subnets are known. */
  #restored: readonly HeldName[];
  #holds = new Map<Family, AddressHolds>();
  /** When each name that holds an address lost its last container. */
  #emptySinceMs = new Map<string, number>();
  #last: BalancedNames = { services: new Map(), held: new Map(), claims: [] };
  #hasBeenComplete = false;

  constructor(vni: number, view: Pick<ForwardingView, 'winners' | 'named'>, restored: readonly HeldName[]) {
    this.#view = view;
    this.#source = new NetworkServices(vni, view);
    this.#restored = restored;
  }

  /** Until then, the addresses that no client has resolved are chosen again at each `read`. */
  get hasBeenComplete(): boolean {
    return this.#hasBeenComplete;
  }

  /** Call when a client gets the virtual IPs of a service. */
  noteResolved({ name, addresses }: HeldName): void {
    for (const holds of this.#holds.values())
      for (const hold of holds.of(name)) hold.isResolved ||= addresses.includes(hold.ip);
  }

  /** An unchanged service or held name keeps its object identity, which lets callers skip it. */
  read(now: number, situation: Situation): BalancedNames {
    const shared = this.#source.read();
    const current = situation.spaces && this.#assign(now, shared, situation.spaces, situation);
    const families = situation.spaces?.map(({ family }) => family) ?? [];

    const services = new Map<string, Service>();
    for (const each of shared.values()) {
      const holds = familiesOf(each, families).map((family) => current?.get(family)?.get(each.name));
      const addresses = holds.every((hold) => hold !== undefined) ? holds.map(({ ip }) => ip) : [];
      services.set(each.name, orSame(this.#last.services.get(each.name), { ...each, addresses }));
    }

    const held = new Map<string, BalancedName>();
    for (const { name, addresses } of this.#heldNames()) {
      const backends = shared.get(name)?.backends ?? backendsOf(this.#view.named(this.#source.vni, name));
      held.set(name, orSame(this.#last.held.get(name), { name, addresses, backends }));
    }

    const claims = [...(this.#hasBeenComplete ? (current ?? []) : [])].flatMap(([family, holds]) =>
      Array.from(holds, ([name, { position }]) => ({ name, family, position })),
    );
    this.#last = { services, held, claims };
    return this.#last;
  }

  /** Returns the current address of each name, by family. */
  #assign(
    now: number,
    shared: ReadonlyMap<string, SharedName>,
    spaces: readonly AddressSpace[],
    { isTaken, claims, isComplete }: Situation,
  ): Map<Family, Map<string, Hold>> {
    this.#followSpaces(spaces);
    const expired = this.#expire(now);
    const isProvisional = !this.#hasBeenComplete;
    this.#hasBeenComplete ||= isComplete;

    const oldestFirst = [...shared.values()].sort(byAge);
    const current = new Map<Family, Map<string, Hold>>();
    for (const { family, reserved } of spaces) {
      const holds = this.#holds.get(family);
      if (holds === undefined) continue;

      const ofFamily = claims.filter((claim) => claim.family === family);
      const names = new Set([
        ...holds.names().filter((name) => !expired.has(name)),
        ...new Set(ofFamily.map(({ name }) => name)).values().filter((name) => this.#isBalanced(name)),
        ...oldestFirst.flatMap((each) => (familiesOf(each, [family]).length > 0 ? each.name : [])),
      ]);
      holds.release(
        (name, { ip, isResolved }) => expired.has(name) || isTaken(ip) || (isProvisional && !isResolved),
      );
      current.set(family, holds.assign([...names], { reserved, isTaken, claims: ofFamily }));
    }
    return current;
  }

  /** The holds in a subnet end if the network gets another one. */
  #followSpaces(spaces: readonly AddressSpace[]): void {
    const before = this.#holds;
    this.#holds = new Map();
    for (const { family, block } of spaces) {
      if (block === undefined) continue;
      const known = before.get(family);
      const isSame = known?.block.base === block.base && known.block.bits === block.bits;
      const holds = isSame ? known : new AddressHolds(family, block);
      for (const { name, addresses } of this.#restored) for (const ip of addresses) holds.restore(name, ip);
      this.#holds.set(family, holds);
    }
    this.#restored = [];
  }

  /** Returns the names whose hold is over. */
  #expire(now: number): Set<string> {
    const before = this.#emptySinceMs;
    this.#emptySinceMs = new Map();
    const expired = new Set<string>();

    for (const { name } of this.#heldNames()) {
      const isEmpty = this.#view.named(this.#source.vni, name).length === 0;
      const sinceMs = before.get(name) ?? now;
      if (isEmpty ? now - sinceMs >= HOLD_MS : !this.#isBalanced(name)) expired.add(name);
      else if (isEmpty) this.#emptySinceMs.set(name, sinceMs);
    }
    return expired;
  }

  #isBalanced(name: string): boolean {
    const containers = this.#view.named(this.#source.vni, name);
    return containers.length > 0 && !containers.some(({ role }) => role?.isRoundRobin);
  }

  #heldNames(): readonly HeldName[] {
    const all = [...this.#holds.values()];
    const names = new Set(all.flatMap((holds) => [...holds.names()]));
    const held = Array.from(names, (name) => ({
      name,
      addresses: all.flatMap((holds) => holds.of(name).map(({ ip }) => ip)),
    }));
    return [...this.#restored, ...held];
  }
}

/**
 * The families in which a service needs a virtual IP. Backends on a host that is down count too, because
 * their connections continue when the host returns.
 */
export function familiesOf(
  { mode, backends }: Pick<Service, 'mode' | 'backends'>,
  families: readonly Family[],
): Family[] {
  const hasFamily = (family: Family): boolean =>
    backends.some(({ addresses }) => addresses.some((ip) => ip.includes(':') === (family === 6)));
  return mode === 'vip' ? families.filter(hasFamily) : [];
}

/** A host that learns of several services at once then chooses like one that has seen each of them begin. */
function byAge(a: SharedName, b: SharedName): number {
  return a.sinceMs - b.sinceMs || (a.name < b.name ? -1 : 1);
}

function orSame<T extends BalancedName>(before: T | undefined, after: T): T {
  const isSame = before?.backends === after.backends && before.addresses.join() === after.addresses.join();
  return isSame ? before : after;
}
