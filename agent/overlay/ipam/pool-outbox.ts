/** Holds the records and messages of a pool until the state that they describe is on disk. */
import { toHex } from '../../../proto/bytes.ts';
import { NO_ALLOCATION, newPartnersOf, partnersOf } from '../../../proto/ipam/allocation.ts';
import type { RecordWrite } from '../../../proto/ipam/pool/publication.ts';
import type { RangePool } from '../../../proto/ipam/pool/range-pool.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateNode } from '../../../proto/state/interface.ts';
import type { Log } from '../../platform/base/log.ts';

export interface OutboxDeps {
  readonly state: StateNode;
  readonly send: (to: string, bytes: Uint8Array) => void;
  /** Makes a host fetch our records at once. */
  readonly announceTo?: (host: string) => void;
  /** Sends a host our allocation record of a pool, ahead of all gossip. */
  readonly sendRecordTo?: (host: string, pool: Uint8Array) => void;
  readonly log: Log;
}

export class PoolOutbox {
  readonly #pool: RangePool;
  readonly #networkName: string;
  readonly #deps: OutboxDeps;
  /** By their key in hex. The keys of the two tables differ in length. */
  readonly #records = new Map<string, RecordWrite>();
  #messages: { readonly to: string; readonly bytes: Uint8Array }[] = [];
  #allocation = NO_ALLOCATION;
  #published = NO_ALLOCATION;

  constructor(pool: RangePool, networkName: string, deps: OutboxDeps) {
    this.#pool = pool;
    this.#networkName = networkName;
    this.#deps = deps;
  }

  /** Takes the result of a flush, and the pool's messages. */
  collect(records: readonly RecordWrite[]): void {
    const pool = this.#pool;
    for (const record of records) this.#records.set(toHex(record.key), record);
    for (let out = pool.pollMessage(); out !== undefined; out = pool.pollMessage()) this.#messages.push(out);
    this.#allocation = pool.view.allocation;
  }

  /** Call only when the state of the last `collect` is saved. */
  send(now: number): void {
    const { send, announceTo, sendRecordTo } = this.#deps;
    const records = [...this.#records.values()];
    this.#records.clear();
    for (const record of records) this.#publish(now, record);

    if (records.some(({ table }) => table === 'allocation')) {
      for (const host of partnersOf(this.#allocation)) announceTo?.(host);
      for (const host of newPartnersOf(this.#allocation, this.#published))
        sendRecordTo?.(host, this.#pool.options.pool);
      this.#published = this.#allocation;
    }

    for (const { to, bytes } of this.#messages.splice(0)) send(to, bytes);
  }

  /** Messages would pile up while the disk is full. The protocol repeats a request that was lost. */
  dropMessages(): void {
    this.#messages = [];
  }

  /** Withdraws the records that it holds, because earlier versions of them may be announced. */
  withdraw(now: number): void {
    for (const record of this.#records.values()) this.#publish(now, { ...record, value: undefined });
    this.#records.clear();
    this.dropMessages();
  }

  #publish(now: number, { table, key, value }: RecordWrite): void {
    const { state, log } = this.#deps;
    const number = table === 'allocation' ? TABLE.range : TABLE.rangeReplica;
    try {
      if (value === undefined) state.delete(now, 0, number, key);
      else state.put(now, 0, number, key, value);
    } catch (err) {
      // PoolState.fits prevents this. An unannounced change is never committed.
      if (!(err instanceof RangeError)) throw err;
      log.error({ err, network: this.#networkName }, 'address ranges could not be announced');
    }
  }
}
