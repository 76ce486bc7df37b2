/**
 * Creates the pool if none exists, as for a configured network, or after its creator has lost the range file.
 * Only one host does this, and it first waits for records of an existing pool.
 *
 * In a closed cluster, that wait is no evidence. Only a member's own record shows that it has no pool. The
 * creator of a network needs the records of all members. For a configured network those of the live members
 * suffice, because an absent host must not block a change of the configuration, unless this host was told of
 * the pool at its admission. If the creator is no member of the pool any more, one other host takes its
 * place.
 */
import { isSameLineage } from '../allocation.ts';
import type { PoolState } from '../state/pool-state.ts';

export interface CreationOptions {
  /**
   * Whether this host may create the pool if there is none: it created the network, or has it in its
   * configuration.
   */
  readonly mayCreate: boolean;
  /** No other host may create the pool: the network was created here and is in no other configuration. */
  readonly isSoleCreator: boolean;
  /** Whether this host takes the place of a creator that is no member of the pool any more. */
  readonly replacesCreator?: () => boolean;
  /** Whether another host may create the pool. The default is that each one may. */
  readonly mayHostCreate?: (host: string) => boolean;
  /** How long to wait for an existing pool before creating one. */
  readonly createAfterMs: number;
  /** Wall clock, ms since 1970. Decides which of two pools is older. */
  readonly wall: () => number;
}

export class Creation {
  readonly #options: CreationOptions;
  #atMs = Infinity;
  #isNew = false;

  constructor(options: CreationOptions) {
    this.#options = options;
  }

  /** Starts the wait when this host has finished joining the cluster or is alone. */
  setSettled(now: number, isSettled: boolean): void {
    if (this.#isNew) return;
    if (!isSettled) this.#atMs = Infinity;
    else if (this.#atMs === Infinity) this.#atMs = now + this.#options.createAfterMs;
  }

  /**
   * Starts the wait although this host may be cut off. A twin that arrives meanwhile needs no second pool.
   */
  noteNew(now: number): void {
    this.setSettled(now, true);
    this.#isNew = true;
  }

  /** The members whose records this host needs before it creates the pool. */
  awaited(state: PoolState, alive: ReadonlySet<string>): string[] {
    if (state.hasAllocation) return [];
    const { mayCreate, isSoleCreator } = this.#rightsOf(state);
    if (!mayCreate) return [];
    const needsAll = isSoleCreator || state.closed.expected !== undefined || this.#atMs === Infinity;
    return state.silentMembers().filter((name) => needsAll || alive.has(name));
  }

  nextDeadline(): number {
    return this.#atMs;
  }

  createIfNone(now: number, state: PoolState, alive: ReadonlySet<string>): void {
    if (state.hasAllocation || now < this.#atMs) return;
    const { mayHostCreate = () => true, wall } = this.#options;
    const { mayCreate, isSoleCreator } = this.#rightsOf(state);
    if (!mayCreate || this.awaited(state, alive).length > 0) return;
    for (const [name, { allocation, replicas }] of state.peers) {
      if (allocation !== undefined && allocation.incarnation !== 0) return;
      if (replicas.has(state.replicaKeyHex(state.self))) return;
      // Among the live hosts that may create the pool, the one whose name sorts first does.
      const isEarlier = allocation !== undefined && alive.has(name) && name < state.self;
      if (!isSoleCreator && isEarlier && mayHostCreate(name)) return;
    }
    state.create(wall());
  }

  #rightsOf(state: PoolState): Pick<CreationOptions, 'mayCreate' | 'isSoleCreator'> {
    const { mayCreate, replacesCreator } = this.#options;
    const hasCensus = state.closed.members !== undefined && state.olderHosts().length === 0;
    const isSubstitute = !mayCreate && hasCensus && replacesCreator?.() === true;
    return isSubstitute ? { mayCreate: true, isSoleCreator: true } : this.#options;
  }
}

/**
 * Forgets the pool of a removed host that never shared it. Such a pool has no backup host that could take it
 * over, so it must be created again. Returns true if the pool was forgotten.
 */
export function forgetUnsharedPool(state: PoolState, host: string): boolean {
  const { lineage, allocation, incarnation } = state.peers.get(host)?.allocation ?? {};
  if (lineage === undefined || allocation === undefined || incarnation === 0) return false;
  if (!allocation.isRoot || allocation.backupHosts.length > 0) return false;
  const others = [...state.peers].flatMap(([name, peer]) => (name === host ? [] : (peer.allocation ?? [])));
  const isShared = [state.record(), ...others].some(
    (record) =>
      record.incarnation !== 0 && record.lineage !== undefined && isSameLineage(record.lineage, lineage),
  );
  if (isShared) return false;
  state.forget({ name: host, record: state.peers.get(host)!.allocation! });
  return true;
}
