/**
 * Distributes updates as they happen: sends this host's writes to the interested hosts, forwards updates that
 * were new here, and handles HEADS.
 *
 * Any of these messages may be lost. HEADS and PULL repair that soon, and anti-entropy does eventually
 * (../repair/).
 */
import type { Counters } from '../../counters.ts';
import type { Epidemic } from './epidemic.ts';
import { recordId } from '../records/record.ts';
import type { Gaps } from '../repair/gaps.ts';
import type { Heads } from './heads.ts';
import type { Merge } from '../repair/merge.ts';
import type { Head, Update } from '../wire/messages.ts';
import { encodeUpdate } from '../wire/messages.ts';
import type { Outbox } from '../sending/outbox.ts';
import { URGENCY } from '../sending/outbox.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { OwnLogs } from '../log/own-logs.ts';
import type { Piggyback } from './piggyback.ts';
import type { Targets } from '../sending/targets.ts';

export interface DistributorDeps {
  readonly ownLogs: OwnLogs;
  readonly merge: Merge;
  readonly targets: Targets;
  readonly outbox: Outbox;
  readonly epidemic: Epidemic;
  readonly heads: Heads;
  readonly gaps: Gaps;
  readonly piggyback: Piggyback;
  readonly counters: Counters;
}

export class Distributor {
  readonly #deps: DistributorDeps;

  constructor(deps: DistributorDeps) {
    this.#deps = deps;
  }

  /** Sends own writes that are due. */
  flush(now: number): void {
    for (const { log, update } of this.#deps.ownLogs.takeUpdates(now)) this.#distribute(now, log, update);
  }

  #distribute(now: number, log: OwnerLog, update: Update): void {
    const { targets, outbox, epidemic, heads, piggyback } = this.#deps;
    const bytes = encodeUpdate(update);
    const direct = targets.direct(log.scope);
    if (log.scope === 0) piggyback.add(bytes);
    if (direct === undefined) {
      epidemic.spread(now, update, bytes, true);
    } else {
      for (const to of direct) outbox.send(URGENCY.own, to, bytes, false);
    }
    heads.changed(now, log, true, direct && bytes);
  }

  /** Sends a peer the signed block that contains one of our records of scope 0. */
  sendRecord(to: string, table: number, keyHex: string): void {
    const { ownLogs, outbox } = this.#deps;
    const log = ownLogs.log(0);
    const seq = log?.records.get(recordId(table, keyHex))?.seq;
    const block = seq === undefined ? undefined : log?.blocksAbove(seq - 1)[0];
    if (log === undefined || block === undefined) return;
    outbox.send(
      URGENCY.control,
      to,
      encodeUpdate({ ...log.signed, from: block.from, blocks: [block.toWire()] }),
      false,
    );
  }

  handleUpdate(now: number, from: string, update: Update, bytes: Uint8Array): void {
    const { merge, targets, epidemic, heads, gaps } = this.#deps;
    const result = merge.update(now, from, update);
    if (result === undefined) return;
    // Acknowledge a known update too, because a repetition suggests that our acknowledgement was lost.
    if (from === update.owner && targets.isDirect(update.scope)) heads.received(now, result.log);
    if (result.isNew && !targets.isDirect(update.scope)) {
      epidemic.spread(now, update, bytes.slice(), false);
      heads.changed(now, result.log, false);
    }
    gaps.check(now, result.log, from);
  }

  handleHeads(now: number, from: string, heads: readonly Head[]): void {
    const { ownLogs, merge, gaps } = this.#deps;
    for (const head of heads) {
      const own = ownLogs.log(head.scope);
      if (own?.owner === head.owner && own.epoch === head.epoch)
        this.#deps.heads.acknowledged(from, own, head.head);
      if (merge.mayAsk(now, from, head)) gaps.hint(now, head, from);
    }
  }
}
