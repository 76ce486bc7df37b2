/**
 * Assembles incoming snapshots, one for each log.
 *
 * Each chunk has its own connection, so chunks can arrive out of order. Early ones wait for their
 * predecessors. If chunks from two senders mix, the list of records doesn't match the owner's signature, and
 * nothing is deleted. The numbers of logs, early chunks and records to repair are all limited.
 */
import type { HeldBlock } from '../records/block.ts';
import type { Counters } from '../../counters.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { LogRecord } from '../records/record.ts';
import { recordHash, recordId } from '../records/record.ts';
import type { Verifier } from '../../signing.ts';
import { SnapshotList } from '../../signing.ts';

/** The current records of a log in (from, to]. */
export interface Chunk {
  readonly from: number;
  readonly to: number;
  /** Live records with their verified blocks. */
  readonly blocks: readonly { readonly held: HeldBlock; readonly records: readonly LogRecord[] }[];
  readonly isLast: boolean;
  /**
   * The owner's signature over the lists of all chunks. Comes with the last one, if the owner is the sender.
   */
  readonly manifest: Uint8Array | undefined;
}

interface Session {
  readonly mark: number;
  readonly startMs: number;
  upTo: number;
  /** Where the first chunk ends. */
  firstTo?: number;
  lastMs: number;
  /** Hash over the listed records, to check the owner's signature. */
  readonly list: SnapshotList;
  /**
   * Listed records that we don't have although their sequence is covered. Stored when the snapshot is
   * complete.
   */
  readonly repairs: { readonly record: LogRecord; readonly held: HeldBlock }[];
  /** By start. */
  readonly early: Map<number, Chunk>;
}

export interface CompleteSnapshot extends Readonly<Pick<Session, 'mark' | 'upTo' | 'list' | 'repairs'>> {
  readonly manifest: Uint8Array | undefined;
}

const EXPIRY_MS = 60_000;
const STALL_MS = 3_000;
/** A SYNC and a PULL can bring the same snapshot at once. The second copy must not undo the first. */
const DUPLICATE_MS = 500;
const LOGS_MAX = 64;
/**
 * Limits the early chunks of one log, which have about 32 KiB each. A sender starts with a burst of eight,
 * and sends more while TCP retransmits a lost segment of an earlier one.
 */
const EARLY_OF_LOG_MAX = 32;
const EARLY_MAX = 256;
/** For all incoming snapshots together. Enough for one log that is completely wrong. */
const REPAIRS_MAX = 131_072;

export class Snapshots {
  readonly #verifier: Verifier;
  readonly #counters: Counters;
  readonly #sessions = new Map<OwnerLog, Session>();
  #marks = 0;

  constructor(verifier: Verifier, counters: Counters) {
    this.#verifier = verifier;
    this.#counters = counters;
  }

  /** Adds a chunk whose records are stored already. Returns the snapshot once it is complete. */
  add(now: number, log: OwnerLog, chunk: Chunk): CompleteSnapshot | undefined {
    const session = this.#session(now, log, chunk);
    session.lastMs = now;
    if (chunk.from !== session.upTo) {
      this.#keep(session, chunk);
      return undefined;
    }
    for (let next: Chunk | undefined = chunk; next !== undefined; next = takeEarly(session)) {
      absorb(log, session, next);
      if (this.#repairs() > REPAIRS_MAX) {
        this.#sessions.delete(log);
        this.#counters.add('refused:snapshot-repairs');
        return undefined;
      }
      if (!next.isLast) continue;
      this.#sessions.delete(log);
      return { ...session, manifest: next.manifest };
    }
    return undefined;
  }

  /** A snapshot of the log is arriving and has not stalled. */
  isComing(now: number, log: OwnerLog): boolean {
    const session = this.#sessions.get(log);
    return session !== undefined && now - session.lastMs < STALL_MS;
  }

  /** The log was removed or starts a new epoch. */
  forget(log: OwnerLog): void {
    this.#sessions.delete(log);
  }

  /**
   * The session for a chunk. A first chunk starts a new one, which keeps the chunks that arrived before it.
   */
  #session(now: number, log: OwnerLog, { from, to }: Chunk): Session {
    const known = this.#sessions.get(log);
    if (known !== undefined && (from > 0 || known.upTo === 0)) return known;
    if (known?.firstTo === to && now - known.startMs < DUPLICATE_MS) return known;
    this.#sessions.delete(log);
    for (const [other, { lastMs }] of this.#sessions) {
      if (lastMs < now - EXPIRY_MS || this.#sessions.size >= LOGS_MAX) this.#sessions.delete(other);
    }
    const early = known?.early ?? new Map<number, Chunk>();
    const list = new SnapshotList(this.#verifier);
    const session = { mark: ++this.#marks, startMs: now, upTo: 0, lastMs: now, list, repairs: [], early };
    this.#sessions.set(log, session);
    return session;
  }

  #keep({ early, upTo }: Session, chunk: Chunk): void {
    // This range has already arrived from another sender.
    if (chunk.from < upTo) return;
    let all = 0;
    for (const session of this.#sessions.values()) all += session.early.size;
    if (all < EARLY_MAX && early.size < EARLY_OF_LOG_MAX) early.set(chunk.from, chunk);
    else this.#counters.add('snapshot-out-of-order');
  }

  #repairs(): number {
    let count = 0;
    for (const { repairs } of this.#sessions.values()) count += repairs.length;
    return count;
  }
}

function takeEarly({ early, upTo }: Session): Chunk | undefined {
  const chunk = early.get(upTo);
  early.delete(upTo);
  return chunk;
}

/** Marks the listed records, and newer versions of them, as contained in the snapshot. */
function absorb(log: OwnerLog, session: Session, { to, blocks }: Chunk): void {
  session.upTo = to;
  session.firstTo ??= to;
  session.list.addChunk(
    to,
    blocks.flatMap(({ records }) => records),
  );
  for (const { held, records } of blocks) {
    for (const record of records) {
      const ours = log.records.get(recordId(record.table, record.keyHex));
      if (ours !== undefined && isAtLeast(ours, record)) ours.mark = session.mark;
      else session.repairs.push({ record, held });
    }
  }
}

/** Whether our version is newer or equal. */
export function isAtLeast(ours: LogRecord, other: LogRecord): boolean {
  if (ours.epoch !== other.epoch) return false;
  return ours.seq > other.seq || (ours.seq === other.seq && recordHash(ours) === recordHash(other));
}
