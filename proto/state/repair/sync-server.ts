/**
 * Answers SYNC and PULL. A SYNC has one summary line for each log of the asker. This host compares them with
 * its own, sends what is newer here, and requests what is newer there. Any host can answer for any owner.
 */
import type { LogName } from '../../signing.ts';
import type { FaultInjector } from '../../env.ts';
import { encodeText } from '../../bytes.ts';
import type { Bulk, Job } from './bulk.ts';
import type { Counters } from '../../counters.ts';
import type { Divergence } from './divergence.ts';
import type { SyncLine, SyncMessage } from '../wire/messages.ts';
import { SYNC_FLAG, encodeBusy, encodeSync, packBlocks, updateRoom } from '../wire/messages.ts';
import type { Outbox } from '../sending/outbox.ts';
import { URGENCY } from '../sending/outbox.ts';
import type { Targets } from '../sending/targets.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { Owners } from '../log/owners.ts';
import type { Store } from '../log/store.ts';
import type { UnknownOwners } from '../trust/unknown-owners.ts';
import { bucketOf, bucketSums } from './sync-buckets.ts';

const BUSY_MS = 2_000;
const NOT_OURS_MS = 30_000;
/** Up to this many packets a PULL is answered over UDP, otherwise by DELTA. */
const PULL_PACKETS_MAX = 8;

export interface SyncServerDeps {
  readonly self: string;
  readonly packetBytes: number;
  readonly store: Store;
  readonly owners: Owners;
  readonly unknownOwners: UnknownOwners;
  readonly outbox: Outbox;
  readonly targets: Targets;
  readonly bulk: Bulk;
  readonly divergence: Divergence;
  readonly counters: Counters;
  readonly fault: FaultInjector | undefined;
  /** Whether the initial sync of the scope has not finished yet. */
  readonly isJoining: (scope: number) => boolean;
  /** An unsigned message claims how far our own log extends. */
  readonly onOwnHint: (now: number, from: string, name: LogName, head: number) => void;
  /** Sends an owner's leave record. False if we have none for this epoch or a later one. */
  readonly sendLeaveRecord: (to: string, owner: string, epoch: bigint) => boolean;
}

export class SyncServer {
  readonly #deps: SyncServerDeps;

  constructor(deps: SyncServerDeps) {
    this.#deps = deps;
  }

  /** Handles a request with the lines of the asker's logs. */
  handleRequest(now: number, from: string, sync: SyncMessage): void {
    const { store, bulk, outbox, fault } = this.#deps;
    const { id, scope } = sync;
    if (!store.serves(scope)) {
      outbox.send(URGENCY.control, from, encodeBusy(id, NOT_OURS_MS), true);
      return;
    }
    if (sync.sums !== undefined) {
      this.#answerSums(from, sync, sync.sums);
      return;
    }
    const { jobs, wants } = this.#compare(now, from, sync);
    if (jobs.length > 0 && (bulk.isBusy || fault?.('sync.busy') === true)) {
      outbox.send(URGENCY.control, from, encodeBusy(id, BUSY_MS), true);
      return;
    }
    // A joining host already has a full sync in flight; don't request the same logs from every peer.
    const lines = this.#deps.isJoining(scope) ? [] : wants;
    outbox.send(URGENCY.control, from, encodeSync({ id, scope, flags: SYNC_FLAG.answer, lines }), true);
    this.#push(from, jobs);
  }

  /** Answers with the groups that differ. If there are none, the answer is empty. */
  #answerSums(from: string, { id, scope }: SyncMessage, theirs: readonly bigint[]): void {
    const { store, outbox } = this.#deps;
    const ours = bucketSums(store.logs(scope), theirs.length);
    const buckets = ours.flatMap((sum, i) => (sum === theirs[i] ? [] : [i]));
    const some = buckets.length > 0 && { some: { of: theirs.length, buckets } };
    const flags = SYNC_FLAG.answer | (some ? SYNC_FLAG.some : 0);
    outbox.send(URGENCY.control, from, encodeSync({ id, scope, flags, lines: [], ...some }), true);
  }

  /** Handles an answer. Its lines are the logs that the sender wants from us. */
  handleWants(now: number, from: string, sync: SyncMessage): void {
    const jobs: Job[] = [];
    for (const line of sync.lines) {
      this.#checkOwn(now, from, sync.scope, line);
      const log = this.#deps.store.log(sync.scope, line.owner);
      const job = log === undefined ? undefined : jobFor(log, line);
      if (job !== undefined) jobs.push(job);
    }
    this.#push(from, jobs);
  }

  handlePull(from: string, name: LogName, above: number): void {
    const { store, outbox, targets, packetBytes } = this.#deps;
    const log = store.log(name.scope, name.owner);
    if (log === undefined) this.#deps.sendLeaveRecord(from, name.owner, name.epoch);
    if (log === undefined || name.epoch > log.epoch) return;
    const start = name.epoch === log.epoch ? above : 0;
    if (start >= log.have) return;
    if (start < log.floor) {
      this.#push(from, [{ log, from: 0, snapshot: true }]);
      return;
    }
    const blocks = log.blocksAbove(start);
    const first = blocks.slice(0, PULL_PACKETS_MAX).map((block) => block.toWire());
    const room = packetBytes - updateRoom(encodeText(log.owner).length);
    const packets = Array.from(packBlocks(log.signed, start, first, room), (each) =>
      targets.encodeDirect(each),
    );
    const fit = packets.every(({ length }) => length <= packetBytes);
    if (blocks.length > PULL_PACKETS_MAX || !fit) this.#push(from, [{ log, from: start, snapshot: false }]);
    else for (const bytes of packets) outbox.send(URGENCY.forward, from, bytes, false);
  }

  /** Sends a complete log to a peer whose copy is wrong. */
  sendSnapshot(log: OwnerLog, to: string): void {
    this.#push(to, [{ log, from: 0, snapshot: true }]);
  }

  /** Requests the complete log from its owner, because our copy is wrong. */
  requestSnapshot(log: OwnerLog): void {
    const { owners, outbox } = this.#deps;
    if (!owners.isPeer(log.owner)) return;
    const lines = [{ ...log.line(), have: 0 }];
    outbox.send(
      URGENCY.control,
      log.owner,
      encodeSync({ id: 0, scope: log.scope, flags: SYNC_FLAG.answer, lines }),
      true,
    );
  }

  #push(to: string, jobs: readonly Job[]): void {
    if (jobs.length > 0 && !this.#deps.bulk.add(to, jobs)) this.#deps.counters.add('drop:bulk');
  }

  #compare(now: number, from: string, sync: SyncMessage): { jobs: Job[]; wants: SyncLine[] } {
    const { store, owners, unknownOwners, self, divergence, sendLeaveRecord } = this.#deps;
    const theirs = new Map(sync.lines.map((line) => [line.owner, line]));
    const jobs: Job[] = [];
    const wants: SyncLine[] = [];
    const { of, buckets } = sync.some ?? { of: 1, buckets: [0] };
    const compared = new Set(buckets);
    for (const log of store.logs(sync.scope)) {
      if (!compared.has(bucketOf(log.owner, of))) continue;
      const line = theirs.get(log.owner);
      theirs.delete(log.owner);
      if (line !== undefined) this.#checkOwn(now, from, sync.scope, line);
      const job = jobFor(log, line);
      if (job !== undefined) {
        if (!unknownOwners.includes(log.owner)) jobs.push(job);
      } else if (line !== undefined && log.owner !== self && isBehind(log, line)) wants.push(log.line());
      else if (line !== undefined) divergence.handleLine(now, from, log, line);
    }
    for (const line of theirs.values()) {
      this.#checkOwn(now, from, sync.scope, line);
      const { owner, epoch } = line;
      if (owner === self || line.have === 0 || sendLeaveRecord(from, owner, epoch)) continue;
      if (!owners.accepts(owner, epoch)) continue;
      if (unknownOwners.includes(owner) && !unknownOwners.hasRoom(now, sync.scope, owner)) continue;
      wants.push({ owner, epoch: 0n, have: 0, floor: 0, count: 0, digest: 0n });
    }
    return { jobs, wants };
  }

  #checkOwn(now: number, from: string, scope: number, { owner, epoch, have }: SyncLine): void {
    if (owner === this.#deps.self) this.#deps.onOwnHint(now, from, { scope, owner, epoch }, have);
  }
}

/**
 * The transfer that brings the copy described by `line` up to our version, or undefined if none is needed.
 */
function jobFor(log: OwnerLog, line: SyncLine | undefined): Job | undefined {
  if (log.have === 0) return undefined;
  if (line === undefined || line.epoch < log.epoch || (line.epoch === log.epoch && line.have === 0)) {
    return { log, from: 0, snapshot: true };
  }
  if (line.epoch > log.epoch || line.have >= log.have) return undefined;
  const isBelowFloor = line.have < log.floor;
  return { log, from: isBelowFloor ? 0 : line.have, snapshot: isBelowFloor };
}

const isBehind = (log: OwnerLog, line: SyncLine): boolean =>
  line.epoch > log.epoch || (line.epoch === log.epoch && line.have > log.have);
