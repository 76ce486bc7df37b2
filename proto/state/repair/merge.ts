/**
 * Applies parts of other hosts' logs, from UPDATE and DELTA messages.
 *
 * A part is refused if this host doesn't keep its scope, if its epoch is outdated or has ended with a leave,
 * if its key is not the owner's, or if a signature is invalid. Parts that are already covered are skipped
 * before their signatures are checked, so repetitions are cheap. Our own log is never changed here. If
 * another host has more of it than we do, with our signature, this host has lost its state or was cloned
 * (`onOwn`).
 */
import type { Counters } from '../../counters.ts';
import { isSameBytes, snapshotStatement } from '../../signing.ts';
import type { LogName, Verifier } from '../../signing.ts';
import { TokenBucket } from '../../token-bucket.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { Owners } from '../log/owners.ts';
import type { Store } from '../log/store.ts';
import { openBlock, recordsOf } from '../records/block.ts';
import type { Block, HeldBlock } from '../records/block.ts';
import type { Hlc } from '../records/hlc.ts';
import { recordId } from '../records/record.ts';
import type { LogRecord } from '../records/record.ts';
import { PeerRates } from '../sending/peer-rates.ts';
import type { Identities } from '../trust/identities.ts';
import type { UnknownOwners } from '../trust/unknown-owners.ts';
import { DELTA_FLAG, endOf } from '../wire/messages.ts';
import type { Head, Update } from '../wire/messages.ts';
import { Snapshots, isAtLeast } from './snapshots.ts';
import type { Chunk, CompleteSnapshot } from './snapshots.ts';

interface Signed {
  readonly block: Block;
  readonly held: HeldBlock;
}

/**
 * Limit for hashes of superseded records in a log, relative to its capacity. Correct owners stay far below.
 */
const HASHED_SHARE = 4;
const HASHED_MIN = 16_384;

export interface MergeDeps {
  readonly self: string;
  readonly selfKey: Uint8Array;
  readonly store: Store;
  readonly owners: Owners;
  readonly identities: Identities;
  readonly unknownOwners: UnknownOwners;
  readonly verifier: Verifier;
  readonly hlc: Hlc;
  readonly counters: Counters;
  readonly recordsPerLog: number;
}

export class Merge {
  readonly #deps: MergeDeps;
  readonly #snapshots: Snapshots;
  readonly #rates = new VerificationRates();
  /** Called when a block with our own signature extends our own log up to `head`. */
  onOwn: (now: number, name: LogName, head: number) => void = () => {};
  /** Called when a host sends its own records with an epoch that is void. */
  onOutdated: (now: number, owner: string) => void = () => {};
  /** Called when an unsigned message claims that our own log extends up to `head`. */
  onOwnHint: (now: number, from: string, name: LogName, head: number) => void = () => {};

  constructor(deps: MergeDeps) {
    this.#deps = deps;
    this.#snapshots = new Snapshots(deps.verifier, deps.counters);
  }

  /** Applies an UPDATE, or a DELTA that is not a snapshot. Returns the log, and whether anything was new. */
  update(now: number, from: string, update: Update): { log: OwnerLog; isNew: boolean } | undefined {
    if (this.#isRefused(now, from, update)) return undefined;
    const known = this.#deps.store.log(update.scope, update.owner);
    const isCurrent = known?.epoch === update.epoch;
    if (isCurrent && known.coverage.coversRange(update.from, endOf(update)))
      return { log: known, isNew: false };
    const fresh = update.blocks.filter(
      (block) => !isCurrent || !known.coverage.coversRange(block.from, block.to),
    );
    const blocks = this.#verify(now, from, update, fresh);
    // `from` is not signed. Without a new block, the message may fill a gap but must not extend the log.
    if (fresh.length === 0 && !(isCurrent && endOf(update) <= known.coverage.head)) return undefined;
    const log = blocks === undefined ? undefined : this.#admit(now, update);
    if (blocks === undefined || log === undefined) return undefined;
    for (const { block, held } of blocks) if (!this.#apply(log, block, held)) return undefined;
    this.#cover(log, update.from, endOf(update));
    return { log, isNew: true };
  }

  /** Whether to request a log that an unsigned message announced. */
  mayAsk(now: number, from: string, head: Head): boolean {
    const { self, store, owners, identities, unknownOwners } = this.#deps;
    const { scope, owner, epoch } = head;
    if (owner === self) {
      this.onOwnHint(now, from, head, head.head);
      return false;
    }
    if (!store.serves(scope) || !owners.accepts(owner, epoch)) return false;
    if (unknownOwners.includes(owner) && !unknownOwners.hasRoom(now, scope, owner)) return false;
    return epoch >= (store.log(scope, owner)?.epoch ?? 0n) && !identities.isRetired(owner, epoch);
  }

  /** Returns the log if it may have changed. */
  delta(
    now: number,
    from: string,
    update: Update,
    flags: number,
    manifest: Uint8Array | undefined,
  ): OwnerLog | undefined {
    if ((flags & DELTA_FLAG.repair) !== 0) return this.#repair(now, from, update);
    if ((flags & DELTA_FLAG.snapshot) === 0) return this.update(now, from, update)?.log;
    return this.#snapshot(now, from, update, flags, manifest);
  }

  /**
   * Applies blocks that repair our copy (tree-repair.ts). Their records are accepted although their sequence
   * numbers are covered, but only while the signed digest proves that our copy is incomplete. Otherwise a
   * peer could bring back records that the owner has deleted.
   */
  #repair(now: number, from: string, update: Update): OwnerLog | undefined {
    const { store, counters } = this.#deps;
    if (this.#isRefused(now, from, update)) return undefined;
    const known = store.log(update.scope, update.owner);
    if (known?.epoch !== update.epoch || !known.isIncomplete) return undefined;
    for (const { block, held } of this.#verify(now, from, update, update.blocks) ?? []) {
      for (const record of recordsOf(block)) {
        const id = recordId(record.table, record.keyHex);
        const ours = known.records.get(id);
        if (ours !== undefined && isAtLeast(ours, record)) continue;
        counters.add('divergence');
        // The owner signed a different content for this version, so ours is corrupt.
        if (ours?.epoch === record.epoch && ours.seq === record.seq) known.remove(id);
        this.#take(known, record, true);
      }
      known.keep(held, recordsOf(block));
    }
    this.#cover(known, 0, 0);
    return known;
  }

  /** All checks that don't need a signature verification. */
  #isRefused(now: number, from: string, update: Update): boolean {
    const { self, store, owners, identities, unknownOwners } = this.#deps;
    const { scope, owner, epoch, key } = update;
    if (owner === self) {
      this.#own(now, from, update);
      return this.#refuse('own');
    }
    if (!store.serves(scope)) return this.#refuse('not-interested');
    const refusal = identities.check(owner, key, epoch);
    if (refusal === 'old-epoch' && from === owner) this.onOutdated(now, owner);
    if (refusal !== undefined) return this.#refuse(refusal);
    if (!owners.accepts(owner, epoch)) return this.#refuse('owner-left');
    if (epoch < (store.log(scope, owner)?.epoch ?? 0n)) return this.#refuse('old-epoch');
    if (!unknownOwners.includes(owner)) return false;
    // Its key is not pinned yet.
    if (!unknownOwners.isUnderKey(owner, key)) return this.#refuse('other-key');
    return unknownOwners.hasRoom(now, scope, owner) ? false : this.#refuse('stranger');
  }

  /**
   * Handles a part of our own log that another host sent. It matters only if we signed it and it is ahead of
   * ours.
   */
  #own(now: number, from: string, update: Update): void {
    const { store, selfKey, verifier, self } = this.#deps;
    const last = update.blocks.at(-1);
    const own = store.log(update.scope, self);
    const isAhead = own === undefined || update.epoch > own.epoch || (last?.to ?? 0) > own.have;
    if (!isAhead || last === undefined || !isSameBytes(update.key, selfKey)) return;
    if (own !== undefined && update.epoch < own.epoch) return;
    if (!this.#mayVerify(now, from, 1)) return;
    if (openBlock(update, selfKey, last, verifier) === undefined) return;
    this.onOwn(now, update, last.to);
  }

  #verify(now: number, from: string, update: Update, blocks: readonly Block[]): Signed[] | undefined {
    const { verifier, counters } = this.#deps;
    if (blocks.length > 0 && !this.#mayVerify(now, from, blocks.length)) return undefined;
    const signed: Signed[] = [];
    for (const block of blocks) {
      const held = openBlock(update, update.key, block, verifier);
      if (held === undefined) {
        this.#refuse('signature');
        return undefined;
      }
      signed.push({ block, held });
    }
    if (blocks.length > 0) counters.add('verified', blocks.length);
    return signed;
  }

  #mayVerify(now: number, from: string, count: number): boolean {
    const may = this.#rates.take(now, from, count);
    if (!may) this.#deps.counters.add('drop:signatures', count);
    return may;
  }

  /** Opens the log for a verified message. */
  #admit(now: number, update: Update): OwnerLog | undefined {
    const { store, owners, identities, unknownOwners, counters } = this.#deps;
    const { scope, owner, epoch, key } = update;
    const log = store.open({ scope, owner, epoch });
    if (log === undefined) {
      this.#refuse('too-many-owners');
      return undefined;
    }
    if (unknownOwners.includes(owner)) {
      for (const { entries } of update.blocks) unknownOwners.added(owner, entries.length);
    } else identities.accept(owner, key, epoch);
    owners.noteRecords(now, owner);
    log.key = key;
    if (epoch > log.epoch) {
      counters.add('restarts-seen');
      log.beginEpoch(epoch);
      this.#snapshots.forget(log);
      store.touch(scope);
    }
    return log;
  }

  /** False if the log has too many hashes for the number of its records. */
  #apply(log: OwnerLog, block: Block, held: HeldBlock): boolean {
    if (log.hashedCount + block.entries.length > HASHED_SHARE * this.#deps.recordsPerLog + HASHED_MIN) {
      this.#refuse('too-sparse');
      return false;
    }
    const records = recordsOf(block);
    for (const record of records) this.#take(log, record, false);
    log.keep(held, records);
    return true;
  }

  /**
   * The owner's log of this epoch is complete here. Deletes its records of earlier epochs, and its logs of
   * networks that it has left since.
   */
  #complete(log: OwnerLog): void {
    const { self, store } = this.#deps;
    log.dropStale();
    if (log.scope !== 0 || log.owner === self) return;
    for (const other of store.logsOf(log.owner)) {
      if (other.scope === 0 || other.epoch >= log.epoch) continue;
      if (!store.participates(log.owner, other.scope)) store.removeLog(other);
    }
  }

  #cover(log: OwnerLog, from: number, to: number): void {
    if (!log.cover(from, to)) this.#deps.counters.add('too-many-holes');
    this.#deps.store.touch(log.scope);
    if (log.marker !== undefined && log.isProven) this.#complete(log);
  }

  #take(log: OwnerLog, record: LogRecord, isRepair: boolean): void {
    const { hlc, counters } = this.#deps;
    if (!hlc.observe(record.hlc)) counters.add('hlc-ahead');
    const taken = isRepair ? log.replace(record) : log.apply(record);
    if (!taken) counters.add('drop:log-full');
  }

  /**
   * Applies a chunk of a snapshot. Its records are stored at once, and the range is covered when all chunks
   * have arrived. If the owner signed the list, records that are missing from it are deleted. Snapshots from
   * other hosts only add records.
   */
  #snapshot(
    now: number,
    from: string,
    update: Update,
    flags: number,
    manifest: Uint8Array | undefined,
  ): OwnerLog | undefined {
    if (this.#isRefused(now, from, update) || update.blocks.length === 0) return undefined;
    const blocks = this.#verify(now, from, update, update.blocks);
    const log = blocks === undefined ? undefined : this.#admit(now, update);
    if (blocks === undefined || log === undefined) return undefined;
    const listed: Chunk['blocks'][number][] = [];
    for (const { block, held } of blocks) {
      if (!this.#apply(log, block, held)) return undefined;
      listed.push({ held, records: recordsOf(block).filter(({ tombstone }) => !tombstone) });
    }
    const isLast = (flags & DELTA_FLAG.last) !== 0;
    const chunk = { from: update.from, to: endOf(update), blocks: listed, isLast, manifest };
    const complete = this.#snapshots.add(now, log, chunk);
    if (complete === undefined || complete.upTo < log.have) return undefined;
    if (complete.manifest !== undefined) this.#finish(log, complete, complete.manifest);
    log.floor = Math.max(log.floor, complete.upTo);
    this.#cover(log, 0, complete.upTo);
    return log;
  }

  /** Makes the log equal to the snapshot, if the owner signed it. */
  #finish(log: OwnerLog, incoming: CompleteSnapshot, manifest: Uint8Array): void {
    const statement = snapshotStatement(log, incoming.upTo, incoming.list.hash);
    if (!this.#deps.verifier.verify(log.key, statement, manifest)) {
      this.#refuse('manifest');
      return;
    }
    for (const { record, held } of incoming.repairs) {
      // The signed content also replaces a different one with the same version.
      log.remove(recordId(record.table, record.keyHex));
      this.#take(log, record, true);
      log.keep(held, [record]);
      const ours = log.records.get(recordId(record.table, record.keyHex));
      if (ours !== undefined) ours.mark = incoming.mark;
    }
    for (const [id, record] of log.records) {
      const isOld = record.epoch === log.epoch && record.seq <= incoming.upTo;
      if (isOld && record.mark !== incoming.mark) log.remove(id);
    }
  }

  /** A snapshot of the log is arriving and has not stalled. */
  isComing(now: number, log: OwnerLog): boolean {
    return this.#snapshots.isComing(now, log);
  }

  /** Drops an incomplete snapshot when the log is removed. */
  forget(log: OwnerLog): void {
    this.#snapshots.forget(log);
  }

  #refuse(reason: string): true {
    this.#deps.counters.add(`refused:${reason}`);
    return true;
  }
}

/**
 * Limits signature checks, each of which blocks the event loop for about 0.14 ms. Without a limit, a member
 * could send so many signed but empty blocks that this host appears dead.
 *
 * A normal snapshot brings at most about 2,000 blocks a second, which is the send rate of 256 KiB/s with one
 * endpoint per block. Excess blocks are dropped, and anti-entropy delivers them again.
 */

const OF_PEER = { perSecond: 2_500, burst: 4_096 } as const;
const OF_ALL = { perSecond: 4_000, burst: 16_384 } as const;

class VerificationRates {
  readonly #peers = new PeerRates(OF_PEER.perSecond, OF_PEER.burst);
  readonly #all = new TokenBucket(OF_ALL.perSecond, OF_ALL.burst);

  /** Takes tokens for this many signatures from this peer, if there are enough. */
  take(now: number, peer: string, count: number): boolean {
    return this.#peers.take(now, peer, count) && this.#all.take(now, count);
  }
}
