/**
 * Creates the pool if none exists, as for a configured network, or after its creator has lost the range file.
 * Only one host does this, and it first waits for records of an existing pool.
 *
 * That wait is no evidence. Only a member's own record shows that it has no pool. The
 * creator of a network needs the records of all members. For a configured network those of the live members
 * suffice, because an absent host must not block a change of the configuration, unless this host was told of
 * the pool at its admission. If the creator is no member of the pool any more, one other host takes its
 * place.
 */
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

  constructor(options: CreationOptions) {
    this.#options = options;
  }

  /** Starts the wait when this host has finished joining the cluster or is alone. */
  setSettled(now: number, isSettled: boolean): void {
    if (!isSettled) this.#atMs = Infinity;
    else if (this.#atMs === Infinity) this.#atMs = now + this.#options.createAfterMs;
  }

  /** The members whose records this host needs before it creates the pool. */
  awaited(state: PoolState, alive: ReadonlySet<string>): string[] {
    if (state.hasAllocation) return [];
    const { mayCreate, isSoleCreator } = this.#rights();
    if (!mayCreate) return [];
    const needsAll = isSoleCreator || state.expected !== undefined || this.#atMs === Infinity;
    return state.silentMembers().filter((name) => needsAll || alive.has(name));
  }

  nextDeadline(): number {
    return this.#atMs;
  }

  createIfNone(now: number, state: PoolState, alive: ReadonlySet<string>): void {
    if (state.hasAllocation || now < this.#atMs) return;
    const { mayHostCreate = () => true, wall } = this.#options;
    const { mayCreate, isSoleCreator } = this.#rights();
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

  #rights(): Pick<CreationOptions, 'mayCreate' | 'isSoleCreator'> {
    const { mayCreate, replacesCreator } = this.#options;
    const isSubstitute = !mayCreate && replacesCreator?.() === true;
    return isSubstitute ? { mayCreate: true, isSoleCreator: true } : this.#options;
  }
}
