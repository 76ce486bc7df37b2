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
    const { ownLogs, piggyback, targets } = this.#deps;
    for (const { log, update } of ownLogs.takeUpdates(now)) this.#distribute(now, log, update);
    // A piggybacked UPDATE would start an epidemic.
    if (!piggyback.isEmpty && !ownLogs.hasLeft && targets.avoidsEpidemic(0)) piggyback.clear();
  }

  #distribute(now: number, log: OwnerLog, update: Update): void {
    const { ownLogs, targets, outbox, epidemic, heads, piggyback } = this.#deps;
    const bytes = encodeUpdate(update);
    const peers = targets.peers(log.scope);
    // A host that leaves does not stay to repeat a lost update.
    const isDirect = targets.isMedium(log.scope)
      ? !ownLogs.hasLeft && outbox.canAfford(now, bytes.length, peers.length)
      : targets.isDirect(log.scope);
    if (log.scope === 0) piggyback.add(bytes);
    if (isDirect) {
      const direct = targets.encodeDirect(update);
      for (const to of peers) outbox.send(URGENCY.own, to, direct, false);
    } else epidemic.spread(now, update, bytes, true);
    heads.changed(now, log, true, isDirect ? update : undefined);
  }

  /** Sends a peer the signed block that contains one of our records of scope 0. */
  sendRecord(to: string, table: number, keyHex: string): void {
    const { ownLogs, outbox, targets } = this.#deps;
    const log = ownLogs.log(0);
    const seq = log?.records.get(recordId(table, keyHex))?.seq;
    const block = seq === undefined ? undefined : log?.blocksAbove(seq - 1)[0];
    if (log === undefined || block === undefined) return;
    outbox.send(
      URGENCY.control,
      to,
      targets.encodeDirect({ ...log.signed, from: block.from, blocks: [block.toWire()] }),
      false,
    );
  }

  /** `bytes` is the message to forward. A DELTA has none. */
  handleUpdate(now: number, from: string, update: Update, bytes?: Uint8Array): void {
    const { merge, targets, epidemic, heads, gaps } = this.#deps;
    const result = merge.update(now, from, update);
    if (result === undefined) return;
    const isDirect = bytes === undefined || targets.isDirect(update.scope);
    // Acknowledge a known update too, because a repetition suggests that our acknowledgement was lost.
    if (from === update.owner && isDirect) heads.received(now, result.log);
    if (result.isNew && !isDirect) {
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
