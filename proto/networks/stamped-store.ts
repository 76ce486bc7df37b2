/**
 * Replicates values that belong to the cluster and not to a host (shared-records.ts). Of two changes of one
 * key, the later one wins on all hosts (../stamp.ts). A removal is a value too, so that a host which was down
 * does not bring the former value back.
 *
 * Sans I/O. Call `step` after records or members have changed, then sleep until `nextDeadline`. Changes are
 * stored by `keep` before they are announced. If `keep` throws, nothing was announced, but the changes of
 * other hosts apply here.
 */
import { DelayedClock } from '../delayed-clock.ts';
import { nextStamp } from '../stamp.ts';
import { SharedRecords } from './shared-records.ts';
import type { Announcement, RecordType, SharedRecordsHost, Timing } from './shared-records.ts';

interface Stamped {
  readonly network: string;
  readonly atMs: number;
  readonly by: string;
}

export type Unstamped<Saved> = Omit<Saved, 'atMs' | 'by'>;

export interface StampedStoreOptions<Saved> extends SharedRecordsHost {
  /** ms since 1970. */
  readonly wall: () => number;
  readonly saved: readonly Saved[];
  readonly keep: (values: readonly Saved[], timing: Timing) => void;
  readonly onChange?: () => void;
}

/** A value has three forms: `Saved` on disk, `Value` in memory, and one or more `Part`s as records. */
export interface StampedType<Saved, Value = Saved, Part = Saved> extends RecordType<Part> {
  /** Above this number, the new keys of other hosts are ignored. */
  readonly keysMax?: number;
  readonly keyOf: (value: Unstamped<Saved>) => string;
  readonly parse: (saved: Saved) => Value;
  /** The records of the values, by their keys in hex. */
  readonly partsOf: (values: ReadonlyMap<string, Value>) => ReadonlyMap<string, Part>;
  readonly isRemoval: (value: Value) => boolean;
  readonly isLater: (value: Value, than: Value) => boolean;
}

export abstract class StampedStore<Saved extends Stamped, Value extends Saved = Saved, Part = Saved> {
  protected readonly records: SharedRecords<Part>;
  protected values: ReadonlyMap<string, Value>;
  readonly #options: StampedStoreOptions<Saved>;
  readonly #type: StampedType<Saved, Value, Part>;
  readonly #expiry = new DelayedClock();
  #kept: ReadonlyMap<string, Value>;
  #nextMs = 0;

  constructor(now: number, options: StampedStoreOptions<Saved>, type: StampedType<Saved, Value, Part>) {
    this.#options = options;
    this.#type = type;
    this.records = new SharedRecords(now, options, type);
    this.values = this.#kept = this.#parse(options.saved);
  }

  /** The complete values in these records, each with its key. */
  protected abstract valuesIn(received: readonly Announcement<Part>[]): Iterable<readonly [string, Value]>;

  /** Deletes the values that are no longer needed. `reachedMs` is the date of a DelayedClock. */
  protected abstract prune(values: Map<string, Value>, reachedMs: number): void;

  nextDeadline(): number {
    return this.#nextMs;
  }

  step(now: number): void {
    const { keysMax = Infinity, isLater, partsOf } = this.#type;
    const received = this.records.received();
    const values = new Map(this.values);
    for (const [key, value] of this.valuesIn(received)) {
      const known = values.get(key);
      if (known === undefined ? values.size < keysMax : isLater(value, known)) values.set(key, value);
    }
    this.prune(values, this.#expiry.read(now, this.#options.wall()));
    const isSame =
      values.size === this.values.size && [...values].every(([key, value]) => this.values.get(key) === value);
    if (!isSame) this.#apply(values);
    if (this.#kept !== this.values) this.#keep(this.values, 'later');
    const isStored = this.#options.isStored?.() ?? true;
    this.#nextMs = isStored ? this.records.publish(now, partsOf(this.values), received) : Infinity;
  }

  /**
   * Forgets the changes from before this host's admission to a cluster, except for the values of networks
   * that the cluster lacks. Those lose against any record of the cluster. Throws what `keep` throws.
   */
  yieldTo(now: number, isShared: (network: string) => boolean): void {
    const own = [...this.values.values()].filter(
      (each) => !this.#type.isRemoval(each) && !isShared(each.network),
    );
    const values = this.#parse(own.map((value) => ({ ...value, atMs: 0 })));
    this.#keep(values, 'now');
    this.records.withdrawAll(now);
    this.#apply(values);
    this.step(now);
  }

  /** Makes all changes or none. Each also replaces a version of the time `afterMs` that this host lacks. */
  protected write(now: number, changes: readonly Unstamped<Saved>[], afterMs?: number): void {
    const values = new Map(this.values);
    for (const change of changes) {
      const key = this.#type.keyOf(change);
      const atMs = nextStamp(this.#options.wall(), values.get(key)?.atMs, afterMs);
      values.set(key, this.#type.parse({ ...change, atMs, by: this.#options.self } as Saved));
    }
    this.#keep(values, 'now');
    this.#apply(values);
    this.step(now);
  }

  #parse(saved: readonly Saved[]): Map<string, Value> {
    return new Map(saved.map((each) => [this.#type.keyOf(each), this.#type.parse(each)]));
  }

  #keep(values: ReadonlyMap<string, Value>, timing: Timing): void {
    this.#options.keep([...values.values()], timing);
    this.#kept = values;
  }

  #apply(values: ReadonlyMap<string, Value>): void {
    this.values = values;
    this.#options.onChange?.();
  }
}
