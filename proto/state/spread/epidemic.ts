/**
 * Spreads updates by gossip among many interested peers. Each round sends the queued updates to a few random
 * peers, own writes first. A peer that receives an update for the first time forwards it in the same way.
 *
 * Rounds are 50 ms apart while an update is fresh (its first 4 rounds), then 200 ms. Each update goes to 4 ×
 * ceil(log10(n + 1)) peers. When the queue is full, updates of other hosts are dropped and the scope is
 * synced early. An update is no longer forwarded once all its records are superseded.
 */
import { isLeaveRecord } from '../log/leave-records.ts';
import { recordsOf } from '../records/block.ts';
import type { Counters } from '../../counters.ts';
import type { Update } from '../wire/messages.ts';
import { endOf } from '../wire/messages.ts';
import type { Outbox } from '../sending/outbox.ts';
import { URGENCY } from '../sending/outbox.ts';
import { recordId } from '../records/record.ts';
import type { Store } from '../log/store.ts';
import type { Targets } from '../sending/targets.ts';
import { decades } from '../sending/targets.ts';

interface Rumour {
  readonly update: Update;
  readonly bytes: Uint8Array;
  readonly isOwn: boolean;
  transmits: number;
  rounds: number;
}

const FANOUT = 3;
const FRESH_ROUNDS = 4;
const FRESH_ROUND_MS = 50;
const ROUND_MS = 200;
const RETRANSMIT_MULT = 4;
const QUEUED_MAX = 4_096;

export class Epidemic {
  readonly #store: Store;
  readonly #targets: Targets;
  readonly #outbox: Outbox;
  readonly #counters: Counters;
  readonly #rumours = new Map<number, Map<string, Rumour>>();
  #nextMs = Infinity;
  /** Called when an update was not forwarded because the queue was full. */
  onOverflow: (now: number, scope: number) => void = () => {};

  constructor(store: Store, targets: Targets, outbox: Outbox, counters: Counters) {
    this.#store = store;
    this.#targets = targets;
    this.#outbox = outbox;
    this.#counters = counters;
  }

  spread(now: number, update: Update, bytes: Uint8Array, isOwn: boolean): void {
    const { scope, owner, epoch, from } = update;
    const queue = this.#rumours.getOrInsertComputed(scope, () => new Map());
    if (!isOwn && queue.size >= QUEUED_MAX) {
      this.#counters.add('drop:relay');
      this.onOverflow(now, scope);
      return;
    }
    queue.set(`${owner} ${epoch} ${from} ${endOf(update)}`, {
      update,
      bytes,
      isOwn,
      transmits: 0,
      rounds: 0,
    });
    this.#nextMs = Math.min(this.#nextMs, now + FRESH_ROUND_MS);
  }

  handleDeadline(now: number): void {
    if (now < this.#nextMs) return;
    let isFresh = false;
    for (const [scope, queue] of this.#rumours) {
      isFresh = this.#round(scope, queue) || isFresh;
      if (queue.size === 0) this.#rumours.delete(scope);
    }
    this.#nextMs = this.#rumours.size === 0 ? Infinity : now + (isFresh ? FRESH_ROUND_MS : ROUND_MS);
  }

  nextDeadline(): number {
    return this.#nextMs;
  }

  /** Returns whether the scope still has a fresh update. */
  #round(scope: number, queue: Map<string, Rumour>): boolean {
    const peers = this.#targets.peers(scope);
    const limit = RETRANSMIT_MULT * decades(peers.length + 1);
    const chosen = this.#targets.sample(peers, FANOUT);
    let isFresh = false;
    const ordered = [...queue].sort((a, b) => Number(b[1].isOwn) - Number(a[1].isOwn));
    for (const [key, rumour] of ordered) {
      if (!rumour.isOwn && this.#isSuperseded(rumour.update)) {
        queue.delete(key);
        continue;
      }
      const urgency = rumour.isOwn ? URGENCY.own : URGENCY.forward;
      for (const to of chosen) this.#outbox.send(urgency, to, rumour.bytes, false);
      rumour.transmits += chosen.length;
      rumour.rounds++;
      if (rumour.transmits >= limit || chosen.length === 0) queue.delete(key);
      else if (rumour.rounds < FRESH_ROUNDS) isFresh = true;
    }
    return isFresh;
  }

  #isSuperseded({ scope, owner, epoch, blocks }: Update): boolean {
    const records = blocks.flatMap(recordsOf);
    // A leave record has removed its log here, but must still be forwarded.
    if (records.some(isLeaveRecord)) return false;
    const log = this.#store.log(scope, owner);
    if (log === undefined || log.epoch !== epoch) return true;
    if (records.length === 0) return false;
    return records.every(
      ({ table, keyHex, seq }) => (log.records.get(recordId(table, keyHex))?.seq ?? 0) > seq,
    );
  }
}
