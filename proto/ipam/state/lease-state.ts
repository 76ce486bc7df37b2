/** The state of the protocol with leases, whose rules are in ../leases/. */
import type { Block } from '../block.ts';
import type { Changes } from './changes.ts';
import type { SavedLease, SavedPool } from './saved.ts';

export class LeaseState {
  /** How long a silent host keeps its allocation. */
  readonly durationMs: number;
  saved: SavedLease | undefined;
  /**
   * The backup hosts that stayed through the last change. Until `isSettled`, only their answers extend our
   * lease.
   */
  retained: readonly string[] = [];
  /**
   * The root has changed its backup hosts once since it was last `isUnbound`, and the change is not settled.
   * No earlier version of its record allows a takeover after a timeout.
   */
  wasUnbound = false;

  // The fields from here on are not saved.
  /** A backup host has answered since this host started or woke up, or there is none. */
  isConfirmed = false;
  untilMs = -Infinity;
  /** The end of the saved lease, if this host has resumed it (resumption.ts). */
  resumedUntilMs = -Infinity;
  needsWitnesses = false;
  beat = 1;
  beatSentMs: number;
  /** When the owner of each replica was last heard. */
  readonly lastSeenMs = new Map<string, number>();
  /** The hosts that an operator has removed, and whose allocations are to be freed. */
  removed: ReadonlySet<string> = new Set();
  /** The root's other backup host, if this host took the root over without it (removed-root.ts). */
  absentPartner: string | undefined;
  /** The inherited blocks that were taken from a record instead of a replica (orphans.ts). */
  unverified: readonly Block[] = [];
  readonly #changes: Changes;

  constructor(now: number, durationMs: number, changes: Changes, saved: SavedPool | undefined) {
    this.durationMs = durationMs;
    this.#changes = changes;
    this.beatSentMs = now;
    this.saved = saved?.lease;
    this.retained = saved?.retained ?? [];
    this.wasUnbound = saved?.wasUnbound ?? false;
    for (const name of saved?.replicas.keys() ?? []) this.lastSeenMs.set(name, now);
  }

  toSave(): Pick<SavedPool, 'retained' | 'wasUnbound' | 'lease'> {
    const { retained, wasUnbound, saved: lease } = this;
    return { retained, ...(wasUnbound && { wasUnbound }), ...(lease && { lease }) };
  }

  /** How long a host must be silent before we take it over: its lease plus a margin for clock drift. */
  get patienceMs(): number {
    return this.durationMs + this.durationMs / 64 + 1;
  }

  setSaved(lease: SavedLease | undefined): void {
    this.saved = lease;
    this.resumedUntilMs = -Infinity;
    this.#changes.touch();
  }

  /** Ends the lease until a backup host answers again. */
  expire(): void {
    this.isConfirmed = false;
    this.untilMs = -Infinity;
  }

  nextBeat(now: number): void {
    this.beat++;
    this.beatSentMs = now;
    this.#changes.note();
  }

  reset(now: number): void {
    this.retained = [];
    this.wasUnbound = false;
    this.unverified = [];
    this.lastSeenMs.clear();
    this.setSaved(undefined);
    this.expire();
    this.nextBeat(now);
  }
}
