/**
 * Replicates cluster-wide records that must outlive their author: network definitions, network removals,
 * stored rules and service ports.
 *
 * An ordinary record disappears with the host that announces it. So every host stores these records, and a
 * few hosts announce them (republish-planner.ts). The owner of a `SharedRecords` merges what `received`
 * returns by its own rules, stores the result, and only then passes it to `publish`. So no host announces a
 * record that it would lose in a restart. Workers store the records, but announce none.
 */
import { WireError, fromHex, toHex } from '../bytes.ts';
import type { Claim, StateNode } from '../state/interface.ts';
import { RepublishPlanner } from './republish-planner.ts';

export interface SharedRecordsHost {
  readonly self: string;
  readonly state: Pick<StateNode, 'records' | 'put' | 'delete' | 'administrators'>;
  /** False while a store of the timing `later` is incomplete. A step then announces nothing. */
  readonly isStored?: () => boolean;
}

/** A command stores `now`. A step may store `later`, and must run again when that is complete. */
export type Timing = 'now' | 'later';

export interface RecordType<V> {
  readonly table: Parameters<StateNode['records']>[1];
  /**
   * Returns the key in hex, and the value. A record is skipped if this returns undefined or throws WireError.
   */
  readonly decode: (key: Uint8Array, value: Uint8Array) => readonly [string, V] | undefined;
  readonly encode: (value: V) => Uint8Array;
  readonly authorOf: (value: V) => string;
  /**
   * An outdated announcement does not count as a copy, so the newer value is announced until the other hosts
   * have it.
   */
  readonly isOutdated?: (announced: V, known: V) => boolean;
}

export interface Announcement<V> {
  readonly owner: string;
  readonly key: string;
  readonly value: V;
}

export class SharedRecords<V> {
  readonly #host: SharedRecordsHost;
  readonly #type: RecordType<V>;
  readonly #planner: RepublishPlanner;
  /** By the bytes of a record's value, so that each record is decoded once. */
  readonly #decoded = new WeakMap<Uint8Array, readonly [string, V] | undefined>();
  /** The value of each record of this host, so that an unchanged one is not encoded again. */
  readonly #announced = new Map<string, V>();

  constructor(now: number, host: SharedRecordsHost, type: RecordType<V>) {
    this.#host = host;
    this.#type = type;
    this.#planner = new RepublishPlanner(now);
  }

  /** The records that hosts announce, including those of this host. */
  received(): Announcement<V>[] {
    const found: Announcement<V>[] = [];
    for (const { owner, key, value } of this.#host.state.records(0, this.#type.table)) {
      const decoded = this.#decode(key, value);
      if (decoded !== undefined) found.push({ owner, key: decoded[0], value: decoded[1] });
    }
    return found;
  }

  /** Like `received`, for the claims on one key. */
  decodeClaims(key: string, claims: readonly Claim[]): Announcement<V>[] {
    return claims.flatMap(({ owner, value }) => {
      const decoded = this.#decoded.get(value) ?? this.#decode(fromHex(key), value);
      return decoded === undefined ? [] : { owner, key, value: decoded[1] };
    });
  }

  /** The keys of the records that were never decoded. */
  *unreadKeys(): Generator<string> {
    for (const { key, value } of this.#host.state.records(0, this.#type.table))
      if (!this.#decoded.has(value)) yield toHex(key);
  }

  /** The keys that wait to be announced or withdrawn. The next `publish` must include them. */
  plannedKeys(): Iterable<string> {
    return this.#planner.waitingKeys();
  }

  /**
   * Announces this host's share of the `known` records and withdraws the rest. Returns the time of the next
   * call.
   */
  publish(now: number, known: ReadonlyMap<string, V>, received: readonly Announcement<V>[]): number {
    const { self, state } = this.#host;
    const { authorOf, isOutdated } = this.#type;
    const announcers = new Map<string, Set<string>>();
    const ours = new Set<string>();
    for (const { owner, key, value } of received) {
      const current = known.get(key);
      if (owner === self) ours.add(key);
      else if (current !== undefined && isOutdated?.(value, current)) continue;
      announcers.set(key, (announcers.get(key) ?? new Set()).add(owner));
    }
    const live = known.size + ours.size > 0 ? state.administrators() : [];
    const isWorker = !live.includes(self);
    const items = isWorker ? [] : Array.from(known, ([key, value]) => ({ key, author: authorOf(value) }));
    const plan = this.#planner.plan(now, items, { self, live, announcers });
    const withdrawn = new Set(isWorker ? ours : plan.withdraw);
    for (const key of [...plan.announce, ...ours]) {
      const value = known.get(key);
      if (value === undefined || withdrawn.has(key)) this.#withdraw(now, key);
      else if (!ours.has(key) || this.#announced.get(key) !== value) this.announce(now, key, value);
    }
    return plan.nextMs;
  }

  /** Announces a record at once, even if this host is not responsible for it. */
  announce(now: number, key: string, value: V): void {
    this.#host.state.put(now, 0, this.#type.table, fromHex(key), this.#type.encode(value));
    this.#announced.set(key, value);
  }

  withdrawAll(now: number): void {
    for (const { owner, key } of this.received()) if (owner === this.#host.self) this.#withdraw(now, key);
  }

  #withdraw(now: number, key: string): void {
    this.#host.state.delete(now, 0, this.#type.table, fromHex(key));
    this.#announced.delete(key);
  }

  #decode(key: Uint8Array, value: Uint8Array): readonly [string, V] | undefined {
    return this.#decoded.getOrInsertComputed(value, () =>
      unlessMalformed(() => this.#type.decode(key, value)),
    );
  }
}

/** Returns undefined if `decode` throws WireError. */
export function unlessMalformed<T>(decode: () => T): T | undefined {
  try {
    return decode();
  } catch (error) {
    if (!(error instanceof WireError)) throw error;
    return undefined;
  }
}
