/**
 * Sends large parts of logs as DELTA chunks that are built when the outbox has capacity.
 *
 * A session contains what one peer gets for one SYNC or PULL. Memory is bounded by the number of sessions,
 * because chunks are not built in advance. A record that is superseded during a transfer may be sent in its
 * old version, which does no harm. Snapshots of our own log are signed: only then may the receiver delete
 * records that are missing from them.
 */
import type { FaultInjector } from '../../env.ts';
import type { StateTransmit } from '../interface.ts';
import type { Update } from '../wire/messages.ts';
import { DELTA_FLAG, encodeDelta, endOf, packBlocks } from '../wire/messages.ts';
import { recordsOf } from '../records/block.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { Signer, Verifier } from '../../signing.ts';
import { SnapshotList, snapshotStatement } from '../../signing.ts';

export interface Job {
  readonly log: OwnerLog;
  /** Send records above this sequence. */
  readonly from: number;
  /** The receiver may delete records that are not in it. */
  readonly snapshot: boolean;
}

interface Session {
  readonly to: string;
  readonly jobs: Job[];
  current: Chunks | undefined;
  chunks: number;
}

interface Chunks {
  readonly job: Job;
  readonly epoch: bigint;
  readonly updates: Generator<Update>;
  next: Update;
  /** Only for snapshots of our own log. */
  readonly list: SnapshotList | undefined;
}

/** Small enough for a receiver to process in a short turn of the event loop (some 700 endpoints). */
const CHUNK_BYTES = 32 * 1_024;
/**
 * Each chunk takes a TCP connection of its own, and a first sync has one for each host. Further chunks are
 * sent over UDP if they fit a packet. The next sync brings those that were lost.
 */
const RELIABLE_CHUNKS = 16;
/** With this many sessions running, further requests are answered with BUSY. */
const SESSIONS_MAX = 4;
/** The hard limit, for transfers that can't be answered with BUSY. Further ones are left to the next sync. */
const SESSIONS_LIMIT = 16;

export interface BulkDeps {
  readonly self: string;
  readonly signer: Signer;
  readonly verifier: Verifier;
  readonly fault?: FaultInjector | undefined;
}

export class Bulk {
  readonly #deps: BulkDeps;
  #sessions: Session[] = [];

  constructor(deps: BulkDeps) {
    this.#deps = deps;
  }

  get isBusy(): boolean {
    return this.#sessions.length >= SESSIONS_MAX;
  }

  get isIdle(): boolean {
    return this.#sessions.length === 0;
  }

  /** False if there are too many sessions. Logs that the peer is already receiving are not sent twice. */
  add(to: string, jobs: readonly Job[]): boolean {
    const running = this.#sessions.filter((s) => s.to === to);
    const fresh = jobs.filter(
      (job) => !running.some((s) => s.current?.job.log === job.log || s.jobs.some((j) => j.log === job.log)),
    );
    if (fresh.length === 0) return true;
    if (this.#sessions.length >= SESSIONS_LIMIT) return false;
    this.#sessions.push({ to, jobs: fresh, current: undefined, chunks: 0 });
    return true;
  }

  /** Drops the sessions of a peer that is gone. */
  forget(peer: string): void {
    this.#sessions = this.#sessions.filter((s) => s.to !== peer);
  }

  /** The next chunk, from each session in turn. */
  next(): StateTransmit | undefined {
    for (;;) {
      const session = this.#sessions.shift();
      if (session === undefined) return undefined;
      const bytes = this.#nextChunk(session);
      // The receiver notices an aborted snapshot and requests it again.
      if (bytes === undefined || this.#deps.fault?.('snapshot.cut') === true) continue;
      this.#sessions.push(session);
      return { to: session.to, bytes, reliable: ++session.chunks <= RELIABLE_CHUNKS };
    }
  }

  #nextChunk(session: Session): Uint8Array | undefined {
    for (;;) {
      if (session.current === undefined) {
        const job = session.jobs.shift();
        if (job === undefined) return undefined;
        session.current = this.#start(job);
      }
      const chunks = session.current;
      if (chunks === undefined) continue;
      const { job, next: update, list } = chunks;
      if (job.log.epoch !== chunks.epoch) {
        session.current = undefined;
        continue;
      }
      const following = chunks.updates.next();
      const isLast = following.done === true;
      if (isLast) session.current = undefined;
      else chunks.next = following.value;
      list?.addChunk(endOf(update), update.blocks.flatMap(recordsOf));
      const flags = (job.snapshot ? DELTA_FLAG.snapshot : 0) | (isLast ? DELTA_FLAG.last : 0);
      return encodeDelta(update, flags, isLast ? this.#manifest(update, list) : undefined);
    }
  }

  #manifest(update: Update, list: SnapshotList | undefined): Uint8Array | undefined {
    if (list === undefined) return undefined;
    return this.#deps.signer.sign(snapshotStatement(update, endOf(update), list.hash));
  }

  #start(job: Job): Chunks | undefined {
    const { log, from, snapshot } = job;
    const blocks = log
      .blocksAbove(from)
      .map((block) => block.toWire((record) => !snapshot || !record.tombstone));
    const updates = packBlocks(log.signed, from, blocks, CHUNK_BYTES);
    const first = updates.next();
    if (first.done === true) return undefined;
    const isOurs = snapshot && log.owner === this.#deps.self;
    const list = isOurs ? new SnapshotList(this.#deps.verifier) : undefined;
    return { job, epoch: log.epoch, updates, next: first.value, list };
  }
}
