/**
 * This host's own logs. All new versions of records are created here.
 *
 * Writes are collected for 20 ms, then signed in blocks and sent as consecutive updates without gaps. Only a
 * few blocks are signed at a time, so that many writes don't stall the event loop. Some time after a log was
 * started, a marker record announces that it is complete, and that records of earlier runs can be deleted.
 *
 * A block keeps the hash of each superseded record, because its signature covers them. When there are more
 * hashes than records, the oldest records are written again, which lets replicas drop the old blocks.
 *
 * The log of a network that all hosts have left is dropped. Only its last sequence number is kept, because a
 * sequence number must not be used twice in an epoch.
 */
import { signBlock } from '../records/block.ts';
import { encodeText } from '../../bytes.ts';
import { setNewest } from '../../maps.ts';
import { add64, subtract64 } from '../records/hash.ts';
import type { Hlc } from '../records/hlc.ts';
import type { Update } from '../wire/messages.ts';
import { OWNER_MAX_BYTES, cutRecords, updateRoom } from '../wire/messages.ts';
import type { OwnerLog } from './owner-log.ts';
import type { LogRecord } from '../records/record.ts';
import {
  KEY_MAX_BYTES,
  TABLE_LEAVE,
  TABLE_MARKER,
  VALUE_MAX_BYTES,
  recordHash,
  recordId,
  recordRoom,
} from '../records/record.ts';
import type { Signer, Verifier } from '../../signing.ts';
import { isSameBytes } from '../../signing.ts';
import type { Store } from './store.ts';
import { toHex } from '../../bytes.ts';

interface OwnLog {
  readonly log: OwnerLog;
  /** Everything up to this sequence has been put into updates. */
  sent: number;
  /** Digest of the log as sent so far. */
  sentDigest: bigint;
  /**
   * The records written since `sent`. The first `signed` of them are signed already, and superseded ones are
   * skipped.
   */
  pending: LogRecord[];
  signed: number;
  /**
   * The last signed version of each pending record. Its hash is subtracted from `sentDigest` when the new one
   * is signed.
   */
  readonly before: Map<string, LogRecord>;
  /** When its marker is due; Infinity once written. */
  markerMs: number;
}

const BATCH_MS = 20;
/** Signing this many blocks takes about 5 ms, after which the event loop gets a turn. */
const SIGNED_PER_TURN = 32;
/**
 * Old blocks are rewritten when a log has more hashes than `HASHED_MIN` plus `HASHED_SHARE` for each record.
 */
const HASHED_MIN = 4_096;
const HASHED_SHARE = 1;
const SWEEP_MS = 60_000;
const DROPPED_MAX = 16_384;
const EMPTY = new Uint8Array(0);

interface Piece {
  readonly from: number;
  readonly to: number;
  readonly records: readonly LogRecord[];
}

export interface OwnLogsConfig {
  readonly node: string;
  readonly epoch: bigint;
  readonly packetBytes: number;
  readonly settleMs: number;
}

export class OwnLogs {
  readonly #config: OwnLogsConfig;
  readonly #store: Store;
  readonly #hlc: Hlc;
  readonly #signer: Signer;
  readonly #verifier: Verifier;
  readonly #ownerBytes: number;
  readonly #logs = new Map<number, OwnLog>();
  /** The last sequence number of each dropped log of this epoch, by scope. */
  readonly #droppedEnds = new Map<number, number>();
  #epoch: bigint;
  #sweepMs = 0;
  #flushMs = Infinity;
  #markerMs = Infinity;

  constructor(config: OwnLogsConfig, store: Store, hlc: Hlc, signer: Signer, verifier: Verifier) {
    this.#config = config;
    this.#signer = signer;
    this.#verifier = verifier;
    this.#store = store;
    this.#hlc = hlc;
    this.#epoch = config.epoch;
    this.#ownerBytes = encodeText(config.node).length;
    if (this.#ownerBytes === 0 || this.#ownerBytes > OWNER_MAX_BYTES)
      throw new RangeError('node name of 1..255 bytes');
  }

  get epoch(): bigint {
    return this.#epoch;
  }

  log(scope: number): OwnerLog | undefined {
    return this.#logs.get(scope)?.log;
  }

  *all(): Generator<OwnerLog> {
    for (const { log } of this.#logs.values()) yield log;
  }

  /** Starts our log in a scope that this host joins. Even an empty log will be announced, by its marker. */
  open(now: number, scope: number): OwnLog {
    let own = this.#logs.get(scope);
    if (own === undefined) {
      const log = this.#store.open({ scope, owner: this.#config.node, epoch: this.#epoch });
      if (log === undefined) throw new RangeError('too many owners in this scope');
      log.key = this.#signer.publicKey;
      const markerMs = now + this.#config.settleMs;
      own = { log, sent: 0, sentDigest: 0n, pending: [], signed: 0, before: new Map(), markerMs };
      this.#logs.set(scope, own);
      this.#resume(now, own);
      this.#markerMs = Math.min(this.#markerMs, own.markerMs);
    }
    return own;
  }

  /** Throws RangeError if a limit is exceeded. Writing an unchanged value does nothing. */
  put(now: number, scope: number, table: number, key: Uint8Array, value: Uint8Array): void {
    if (key.length > KEY_MAX_BYTES) throw new RangeError(`key over ${KEY_MAX_BYTES} bytes`);
    if (value.length > VALUE_MAX_BYTES) throw new RangeError(`value over ${VALUE_MAX_BYTES} bytes`);
    if (updateRoom(this.#ownerBytes) + recordRoom(key, value) > this.#config.packetBytes) {
      throw new RangeError('record does not fit a packet');
    }
    const own = this.open(now, scope);
    const known = own.log.records.get(recordId(table, toHex(key)));
    if (known !== undefined && !known.tombstone && isSameBytes(known.value, value)) return;
    this.#write(now, own, table, key.slice(), value.slice(), false);
  }

  /** Writes the leave record. It voids all our records of this epoch, until `renumber` starts another one. */
  announceLeave(now: number): void {
    this.put(now, 0, TABLE_LEAVE, EMPTY, EMPTY);
  }

  get hasLeft(): boolean {
    return this.log(0)?.records.has(recordId(TABLE_LEAVE, '')) === true;
  }

  /** Deleting a missing record does nothing. */
  delete(now: number, scope: number, table: number, key: Uint8Array): void {
    const own = this.#logs.get(scope);
    const known = own?.log.records.get(recordId(table, toHex(key)));
    if (known !== undefined && !known.tombstone) this.#write(now, own!, table, known.key, EMPTY, true);
  }

  /** Writes a tombstone for a key that another host has but our log doesn't. */
  writeTombstone(now: number, scope: number, table: number, key: Uint8Array): void {
    const own = this.#logs.get(scope);
    const isUnknown = own !== undefined && !own.log.records.has(recordId(table, toHex(key)));
    if (isUnknown && table !== TABLE_MARKER && own.log.hasRoom)
      this.#write(now, own, table, key, EMPTY, true);
  }

  /** Deletes all our records in a scope. */
  deleteAll(now: number, scope: number): void {
    const own = this.#logs.get(scope);
    for (const { table, key, tombstone } of own?.log.records.values() ?? []) {
      if (!tombstone && table !== TABLE_MARKER) this.#write(now, own!, table, key, EMPTY, true);
    }
  }

  /** Makes pending writes due now. */
  flushNow(now: number): void {
    if (this.#flushMs !== Infinity) this.#flushMs = now;
  }

  /** Starts a new epoch and writes all live records again. */
  renumber(now: number, epoch: bigint): void {
    this.#epoch = epoch;
    this.#droppedEnds.clear();
    for (const own of this.#logs.values()) {
      const live = [...own.log.records.values()].filter(
        (r) => !r.tombstone && r.table !== TABLE_MARKER && r.table !== TABLE_LEAVE,
      );
      own.log.beginEpoch(epoch);
      own.sent = 0;
      own.sentDigest = 0n;
      own.pending = [];
      own.signed = 0;
      own.before.clear();
      for (const { table, key, value } of live.sort((a, b) => a.seq - b.seq)) {
        this.#write(now, own, table, key, value, false);
      }
      own.log.dropStale();
      this.#writeMarker(now, own);
    }
  }

  handleDeadline(now: number): void {
    if (now >= this.#sweepMs) this.#dropUnused(now);
    if (now < this.#markerMs) return;
    this.#markerMs = Infinity;
    for (const own of this.#logs.values()) {
      if (own.markerMs <= now) this.#writeMarker(now, own);
      this.#markerMs = Math.min(this.#markerMs, own.markerMs);
    }
  }

  /** Drops the logs that contain only their marker, unless a host is still attached, even an absent one. */
  #dropUnused(now: number): void {
    this.#sweepMs = now + SWEEP_MS;
    for (const [scope, { log, sent }] of this.#logs) {
      const isEmpty = log.records.size === 1 && log.marker !== undefined && sent === log.have;
      if (!isEmpty || this.#store.interestedAtMost(scope) > 0) continue;

      setNewest(this.#droppedEnds, scope, log.have, DROPPED_MAX);
      this.#logs.delete(scope);
      this.#store.removeScope(scope);
    }
  }

  /** Continues a dropped log. To other hosts, it looks like a log whose tombstones were purged. */
  #resume(now: number, own: OwnLog): void {
    const { log } = own;
    const end = this.#droppedEnds.get(log.scope);
    if (end === undefined) return;

    this.#droppedEnds.delete(log.scope);
    log.cover(0, end);
    log.floor = end;
    own.sent = end;
    this.#writeMarker(now, own);
  }

  /**
   * Signs and yields the pending writes that are due, in order. If there are many, the rest waits for the
   * next call.
   */
  *takeUpdates(now: number): Generator<{ log: OwnerLog; update: Update }> {
    if (now < this.#flushMs) return;
    this.#flushMs = Infinity;
    let signed = 0;
    for (const own of this.#logs.values()) {
      if (own.log.have === own.sent) continue;
      if (own.log.hashedCount > HASHED_MIN + HASHED_SHARE * own.log.records.size)
        this.#rewriteOldest(now, own);
      for (const piece of this.#cut(own)) {
        if (signed++ >= SIGNED_PER_TURN) {
          this.#flushMs = now;
          return;
        }
        yield { log: own.log, update: this.#sign(own, piece) };
      }
    }
  }

  /** Whether writes are waiting to be signed. */
  isDue(now: number): boolean {
    return now >= this.#flushMs;
  }

  /** Splits the pending records into pieces that fit one update. */
  *#cut(own: OwnLog): Generator<Piece> {
    const { log } = own;
    const waiting = own.pending.slice(own.signed);
    own.pending = waiting.filter((r) => log.records.get(recordId(r.table, r.keyHex)) === r);
    own.signed = 0;
    const room = this.#config.packetBytes - updateRoom(this.#ownerBytes);
    yield* cutRecords(own.sent, log.have, own.pending, room);
  }

  #sign(own: OwnLog, { from, to, records }: Piece): Update {
    const { log } = own;
    for (const record of records) {
      const id = recordId(record.table, record.keyHex);
      const before = own.before.get(id);
      own.before.delete(id);
      if (before !== undefined) own.sentDigest = subtract64(own.sentDigest, recordHash(before));
      if (!record.tombstone) own.sentDigest = add64(own.sentDigest, recordHash(record));
    }
    const head = { from, to, digest: own.sentDigest };
    const block = signBlock(log.name, head, records, this.#signer, this.#verifier);
    log.keep(block, records);
    own.sent = to;
    own.signed += records.length;
    return { ...log.signed, from, blocks: [block.toWire()] };
  }

  /** Writes the records of the oldest blocks again, until enough hashes can be dropped. */
  #rewriteOldest(now: number, own: OwnLog): void {
    const { log } = own;
    let excess = log.hashedCount - HASHED_MIN / 2 - (HASHED_SHARE / 2) * log.records.size;
    const oldest = [...log.blocks.values()].sort((a, b) => a.from - b.from);
    for (const block of oldest) {
      if (excess <= 0) return;
      excess -= block.hashedCount;
      for (const record of block.held()) {
        this.#write(now, own, record.table, record.key, record.value, record.tombstone, record.hlc);
      }
    }
  }

  nextDeadline(): number {
    return Math.min(this.#flushMs, this.#markerMs);
  }

  #write(
    now: number,
    own: OwnLog,
    table: number,
    key: Uint8Array,
    value: Uint8Array,
    tombstone: boolean,
    hlc = this.#hlc.tick(),
  ): void {
    const { log } = own;
    const { epoch } = log;
    const seq = log.have + 1;
    const keyHex = toHex(key);
    const id = recordId(table, keyHex);
    const before = log.records.get(id);
    const rest = { value, tombstone, epoch, seq, hlc, receivedMs: now, mark: 0, slot: 0 };
    const record = { table, key, keyHex, ...rest };
    if (!log.replace(record)) throw new RangeError('too many records in this scope');
    if (before?.holder !== undefined && before.epoch === epoch && !before.tombstone)
      own.before.set(id, before);
    log.cover(log.have, seq);
    this.#store.touch(log.scope);
    own.pending.push(record);
    this.#flushMs = Math.min(this.#flushMs, now + BATCH_MS);
    if (log.isTombstoneHeavy) log.purge(now);
  }

  #writeMarker(now: number, own: OwnLog): void {
    own.markerMs = Infinity;
    this.#write(now, own, TABLE_MARKER, EMPTY, EMPTY, false);
  }
}
