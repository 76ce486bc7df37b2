/**
 * The replicated state of the cluster as one object without I/O. interface.ts defines the terms.
 *
 * The path of a record:
 *
 * 1. OwnLogs gives it a version and signs it.
 * 2. Distributor sends it to the interested hosts.
 * 3. Merge verifies it there, and adds it to the owner's log in the Store.
 * 4. Gaps, SyncClient and SyncServer fetch it if it was lost.
 * 5. Store shows it to readers while Owners considers its owner visible.
 *
 * After any handle or command, poll `pollTransmit` and `pollChange` until undefined, then sleep until
 * `nextDeadline`. Messages are addressed to members by name. Only `put` throws: RangeError, when a record
 * exceeds a limit.
 */
import { Backoff } from '../../backoff.ts';
import { WireError, toHex } from '../../bytes.ts';
import { ROOTS_MAX, decodeAck, decodeRoots, encodeAck, encodeRoots } from '../wire/digest.ts';
import { isLeaveRecord } from '../log/leave-records.ts';
import type { ClusterClock } from '../trust/cluster-clock.ts';
import type { AdmittedList, Identities, IdentityList } from '../trust/identities.ts';
import type {
  Claim,
  MemberRights,
  NamedVni,
  StateChange,
  StateNode,
  StateRecord,
  StateTransmit,
  Table,
} from '../interface.ts';
import { TABLE } from '../interface.ts';
import type { Message, SyncMessage } from '../wire/messages.ts';
import { SYNC_FLAG, decodeMessage, encodeNotice, isOversized } from '../wire/messages.ts';
import type { StateDeps, StateOptions } from './options.ts';
import { withDefaults } from './options.ts';
import { URGENCY } from '../sending/outbox.ts';
import type { Parts } from './parts.ts';
import { makeParts } from './parts.ts';
import type { Revocation, RevocationContent } from '../trust/revocation.ts';
import type { Revocations } from '../trust/revocations.ts';
import { vniOfKeyHex } from '../values/interest.ts';
import type { Banned, SwimDelegate } from '../../swim/interface.ts';

const PURGE_MS = 60_000;
/**
 * A different root in an ack is ignored unless scope 0 has been unchanged for this long, because updates may
 * be in flight. The pauses limit how often such acks cause a sync.
 */
const ACK_QUIET_MS = 2_000;
const ACK_PAUSE_MIN_MS = 5_000;
const ACK_PAUSE_MAX_MS = 60_000;

export class State implements StateNode {
  readonly delegate: SwimDelegate;
  onWrite: (() => void) | undefined;
  /** Called when an admission or invitation record has changed. It must not call into this object. */
  onEnrolmentRecord: (() => void) | undefined;
  /** Called when the VNIs of a worker have changed. It may only read this object. */
  onRights: (() => void) | undefined;
  /**
   * Called when revocations from records have taken effect, so that the members of a closed cluster can
   * follow.
   */
  onRevocations: ((now: number) => void) | undefined;
  readonly #node: string;
  readonly #parts: Parts;
  #hasStarted = false;
  #nowMs = 0;
  #purgeMs = Infinity;
  #clusterChangedMs = -Infinity;
  readonly #ackBackoff = new Backoff(ACK_PAUSE_MIN_MS, ACK_PAUSE_MAX_MS);
  #rootSlice = 0;

  constructor(options: StateOptions, deps: StateDeps) {
    this.#node = options.node;
    this.#parts = makeParts(withDefaults(options), deps);
    const { store, hlc, piggyback } = this.#parts;
    store.onChange = (log, record) => {
      if (log.scope !== 0) return;
      if (record.table === TABLE.revocation) this.#parts.revocations.noteRecord(log);
      if (record.table === TABLE.admission || record.table === TABLE.invitation) this.onEnrolmentRecord?.();
      if (log.owner !== this.#node && isLeaveRecord(record)) this.#parts.leaveRecords.note(log);
      this.#clusterChangedMs = this.#nowMs;
      if (record.table === TABLE.interest) {
        this.#parts.peers.interestChanged(this.#nowMs, log, record.keyHex);
      }
    };
    this.delegate = {
      localState: (now) => this.#localState(now),
      broadcasts: (_now, overhead, budget) => piggyback.take(overhead, budget, store.interested(0).length),
      hasBroadcasts: () => !piggyback.isEmpty,
      ackPayload: () => encodeAck(hlc.last, store.root(0), deps.wall()),
    };
  }

  // Commands

  /** Known keys of hosts; the caller stores them on disk. */
  get identities(): Identities {
    return this.#parts.identities;
  }

  get rights(): MemberRights {
    return this.#parts.rights;
  }

  get clock(): ClusterClock {
    return this.#parts.clock;
  }

  /** Revocations; the caller stores them on disk. */
  get revocations(): Revocations {
    return this.#parts.revocations;
  }

  get epoch(): bigint {
    return this.#parts.ownLogs.epoch;
  }

  put(now: number, scope: number, table: Table, key: Uint8Array, value: Uint8Array): void {
    this.#command(now, () => this.#parts.ownLogs.put(now, scope, table, key, value));
  }

  /**
   * Makes one peer fetch our records of scope 0 at once. Gossip is slow while many hosts have vanished
   * unnoticed.
   */
  announceTo(now: number, peer: string): void {
    const { targets, heads, ownLogs } = this.#parts;
    if (targets.isDirect(0)) return;
    this.#command(now, () => {
      this.#sendNow(now);
      heads.announceTo(now, peer, ownLogs.log(0));
    });
  }

  /**
   * Sends one of our records of scope 0 to a peer that waits for it, ahead of all gossip. While many hosts
   * join, the answer to the peer's PULL would wait behind their snapshots.
   */
  sendRecordTo(now: number, peer: string, table: Table, key: Uint8Array): void {
    if (this.#parts.targets.isDirect(0)) return;
    this.#command(now, () => {
      this.#sendNow(now);
      this.#parts.distributor.sendRecord(peer, table, toHex(key));
    });
  }

  /** Deleting an interest record also deletes all our records in that scope. */
  delete(now: number, scope: number, table: Table, key: Uint8Array): void {
    this.#command(now, () => {
      const vni = scope === 0 && table === TABLE.interest ? vniOfKeyHex(toHex(key)) : undefined;
      if (vni !== undefined && this.#parts.store.interests().has(vni)) {
        this.#parts.ownLogs.deleteAll(now, vni);
        this.#sendNow(now);
      }
      this.#parts.ownLogs.delete(now, scope, table, key);
    });
  }

  /** Call before membership's leave. Call `renew` before joining again. */
  announceLeave(now: number): void {
    this.#command(now, () => {
      this.#parts.ownLogs.announceLeave(now);
      this.#sendNow(now);
    });
  }

  /**
   * Drops the updates that wait to be piggybacked. They stay queued while a host has no peers, so its first
   * peers would see records that it has deleted since. Peers get the current records when they sync.
   */
  dropUnsent(): void {
    this.#parts.piggyback.clear();
  }

  /** Starts a new epoch and announces all our records again. */
  renew(now: number): void {
    this.#command(now, () => this.#parts.ownLogs.renumber(now, this.epoch + 1n));
  }

  /**
   * Revokes or restores a key on all hosts. The revocation is sent before it takes effect here, so that it
   * still reaches its target. To store it on disk first, create it with `revocations.sign` and pass the
   * result.
   */
  revoke(now: number, content: Revocation | Omit<RevocationContent, 'stamp'>): Revocation {
    return this.#command(now, () => {
      const { revocations, outbox, owners, counters } = this.#parts;
      const revocation = 'bytes' in content ? content : revocations.sign([content])[0]!;
      revocations.issue(now, revocation);
      this.#sendNow(now);
      if (owners.isPeer(revocation.name) && revocation.action !== 'demote')
        outbox.send(URGENCY.control, revocation.name, encodeNotice(revocation.bytes), false);
      counters.add('revocations-said');
      return revocation;
    });
  }

  /** Applies a new operator's list of names and keys, removing the records of unlisted hosts. */
  setListed(now: number, listed: IdentityList | undefined): void {
    this.#command(now, () => {
      this.#parts.identities.setListed(listed);
      this.#parts.revocations.relist();
      this.#parts.peers.handleIdentities();
    });
  }

  /** Sets the members of a closed cluster, removing the records of all other hosts. */
  setAdmitted(now: number, admitted: AdmittedList): void {
    this.#command(now, () => {
      const { identities, revocations, peers } = this.#parts;
      const added = [...admitted].filter(
        ([name, { keyHex }]) => name !== this.#node && identities.usableKeyOf(name) !== keyHex,
      );
      this.#changeRights(() => identities.setAdmitted(admitted));
      revocations.relist();
      peers.handleIdentities();
      for (const [name] of added) peers.handleAdmitted(now, name);
    });
  }

  setNetworkVnis(now: number, networks: readonly NamedVni[]): void {
    this.#command(now, () => this.#changeRights(() => this.#parts.rights.setNetworks(networks)));
  }

  /** Makes the readers look again at the records of each host whose rights the change affects. */
  #changeRights(change: () => void): void {
    const { identities, rights, store } = this.#parts;
    const ofWorkers = (): Map<string, string> => {
      const workers = [...(identities.admitted?.keys() ?? [])].filter((name) => rights.isWorker(name));
      return new Map(workers.map((name) => [name, rights.vnisOf(name)?.join() ?? 'all']));
    };
    const before = ofWorkers();
    change();
    const after = ofWorkers();
    const workers = [...new Set([...before.keys(), ...after.keys()])];
    const changed = workers.filter((name) => before.get(name) !== after.get(name));
    if (changed.length > 0) this.onRights?.();
    for (const name of changed) {
      identities.rulesVersion++;
      store.touchOwner(name);
      if (!after.has(name)) this.onEnrolmentRecord?.();
    }
  }

  bans(): readonly Banned[] {
    return this.#parts.revocations.bans();
  }

  noticeFor(name: string): Uint8Array | undefined {
    const revocation = this.#parts.revocations.against(name);
    return revocation && encodeNotice(revocation.bytes);
  }

  // Messages

  handleMessage(now: number, from: string, bytes: Uint8Array): void {
    this.#handle(now, () => {
      if (isOversized(bytes)) return this.#parts.counters.add('drop:oversized');
      const message = decodeMessage(bytes, now);
      this.#parts.counters.add(`in:${message.kind}`);
      if (message.kind !== 'notice' && this.#isFromVoidName(from)) return;
      this.#dispatch(now, from, message, bytes);
    });
  }

  handleRemoteState(now: number, from: string, bytes: Uint8Array): void {
    this.#handle(now, () => {
      if (this.#isFromVoidName(from)) return;
      const { store, client } = this.#parts;
      for (const { scope, root } of decodeRoots(bytes) ?? []) {
        if (!store.serves(scope)) continue;
        if (root === store.root(scope)) client.handleEqualRoot(now, scope);
        // One sync serves both sides, so only the host with the lower name starts it, unless this host is
        // joining.
        else if (this.#node < from || client.isJoining(scope)) client.trigger(now, scope, from);
      }
    });
  }

  handleAckPayload(now: number, from: string, bytes: Uint8Array): void {
    this.#handle(now, () => {
      const ack = decodeAck(bytes);
      if (ack === undefined || this.#isFromVoidName(from)) return;
      if (!this.#parts.hlc.observe(ack.hlc)) this.#parts.counters.add('hlc-ahead');
      if (ack.wallMs !== undefined) this.#parts.clock.note(from, ack.wallMs);
      this.#compareClusterRoot(now, from, ack.root);
    });
  }

  #dispatch(now: number, from: string, message: Message, bytes: Uint8Array): void {
    switch (message.kind) {
      case 'update':
        return this.#parts.distributor.handleUpdate(now, from, message.update, bytes);
      case 'heads':
        return this.#parts.distributor.handleHeads(now, from, message.heads);
      case 'pull':
        return this.#parts.server.handlePull(from, message.log, message.from);
      case 'delta': {
        const { update, flags, manifest } = message;
        // The chunks of a transfer have a flag, or exceed a packet.
        if (flags === 0 && bytes.length <= this.#parts.packetBytes)
          return this.#parts.distributor.handleUpdate(now, from, update);
        // The sender offers a log that has ended: it missed the leave record.
        if (!this.#parts.store.log(0, update.owner))
          this.#parts.sendLeaveRecord(from, update.owner, update.epoch);
        this.#parts.merge.delta(now, from, update, flags, manifest);
        const log = this.#parts.store.log(update.scope, update.owner);
        if (log !== undefined) this.#parts.gaps.check(now, log, from);
        return this.#parts.client.handleDelta(now, update.scope);
      }
      case 'sync':
        return this.#handleSync(now, from, message.sync);
      case 'tree':
        return this.#parts.treeRepair.handle(now, from, message.tree);
      case 'busy':
        return this.#parts.client.handleBusy(now, from, message.id, message.retryAfterMs);
      case 'notice':
        return this.#parts.revocations.handleNotice(now, message.revocation);
      case 'outdated':
        return this.#parts.handleOutdated(now, from, message.minEpoch);
      case 'unknown':
        return undefined;
    }
  }

  /** Messages of revoked and unlisted hosts are ignored. */
  #isFromVoidName(from: string): boolean {
    if (!this.#parts.identities.isVoidName(from)) return false;
    this.#parts.counters.add('drop:shut-out');
    return true;
  }

  #handleSync(now: number, from: string, sync: SyncMessage): void {
    if ((sync.flags & SYNC_FLAG.answer) === 0) this.#parts.server.handleRequest(now, from, sync);
    else {
      this.#parts.client.handleAnswer(now, from, sync);
      this.#parts.server.handleWants(now, from, sync);
    }
  }

  /**
   * Compares the root in the ack of a probe, which costs no extra message. While roots keep differing, the
   * resulting syncs become rarer.
   */
  #compareClusterRoot(now: number, from: string, root: bigint): void {
    if (root === this.#parts.store.root(0)) {
      this.#ackBackoff.reset();
      return;
    }
    if (now - this.#clusterChangedMs < ACK_QUIET_MS || !this.#ackBackoff.take(now)) return;
    this.#parts.client.trigger(now, 0, from);
  }

  // Membership

  handleMemberAlive(now: number, name: string, epoch: bigint | undefined): void {
    // A refutation or new metadata of a live peer changes nothing here.
    if (epoch !== undefined && this.#parts.owners.isPeer(name)) return;
    this.#handleMember(now, name, ({ peers }) => peers.handleAlive(now, name, epoch));
  }

  handleMemberDead(now: number, name: string): void {
    this.#handleMember(now, name, ({ peers }) => peers.handleDead(now, name));
  }

  handleMemberLeft(now: number, name: string): void {
    this.#handleMember(now, name, ({ peers }) => peers.handleLeft(now, name));
  }

  #handleMember(now: number, name: string, change: (parts: Parts) => void): void {
    if (name === this.#node) return;
    this.#enter(now);
    change(this.#parts);
    this.#parts.revocations.note();
    this.#finish(now);
  }

  // Time

  handleDeadline(now: number): void {
    this.#enter(now);
    if (this.#parts.peers.handleDeadline(now)) this.#parts.revocations.note();
    this.#parts.ownLogs.handleDeadline(now);
    this.#parts.epidemic.handleDeadline(now);
    this.#parts.gaps.handleDeadline(now);
    this.#parts.client.handleDeadline(now);
    this.#parts.divergence.handleDeadline(now);
    this.#parts.treeRepair.handleDeadline(now);
    if (now >= this.#purgeMs) this.#purge(now);
    this.#finish(now);
    this.#parts.heads.handleDeadline(now);
    this.#parts.outbox.release(now);
  }

  nextDeadline(): number {
    return Math.min(
      this.#parts.owners.nextDeadline(),
      this.#parts.revocations.nextDeadline(),
      this.#parts.ownLogs.nextDeadline(),
      this.#parts.epidemic.nextDeadline(),
      this.#parts.heads.nextDeadline(),
      this.#parts.gaps.nextDeadline(),
      this.#parts.client.nextDeadline(),
      this.#parts.divergence.nextDeadline(),
      this.#parts.treeRepair.nextDeadline(),
      this.#parts.outbox.nextDeadline(this.#nowMs),
      this.#purgeMs,
    );
  }

  #purge(now: number): void {
    this.#purgeMs = now + PURGE_MS;
    for (const scope of this.#parts.store.scopes()) {
      for (const log of this.#parts.store.logs(scope)) log.purge(now);
    }
  }

  #enter(now: number): void {
    this.#nowMs = now;
    this.#parts.clock.advance(now);
    this.#parts.revocations.ages.advance(now);
    if (this.#hasStarted) return;
    this.#hasStarted = true;
    this.#parts.peers.start(now);
    this.#purgeMs = now + PURGE_MS;
    this.#parts.client.open(now, 0);
  }

  /** Runs after every call that may have written or queued something: sends what is due. */
  #finish(now: number): void {
    this.#parts.peers.handleLeaveRecords(now);
    if (this.#parts.revocations.run(now)) {
      this.#parts.peers.handleIdentities();
      this.onRevocations?.(now);
    }
    this.#parts.distributor.flush(now);
    this.#parts.outbox.release(now);
  }

  /** Sends pending writes at once, before a change that removes their receivers. */
  #sendNow(now: number): void {
    this.#parts.ownLogs.flushNow(now);
    while (this.#parts.ownLogs.isDue(now)) this.#parts.distributor.flush(now);
  }

  #command<T>(now: number, work: () => T): T {
    this.#enter(now);
    const result = work();
    this.#finish(now);
    this.onWrite?.();
    return result;
  }

  /** Runs a handler for input from another host, and counts malformed input instead of throwing. */
  #handle(now: number, work: () => void): void {
    this.#enter(now);
    try {
      work();
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.#parts.counters.drop('malformed');
    }
    this.#finish(now);
  }

  #localState(now: number): Uint8Array {
    this.#enter(now);
    const scopes = [...this.#parts.store.interests()].sort((a, b) => a - b);
    const slices = Math.max(1, Math.ceil(scopes.length / (ROOTS_MAX - 1)));
    const slice = scopes.filter((_, i) => i % slices === this.#rootSlice % slices);
    this.#rootSlice++;
    return encodeRoots(
      this.epoch,
      [0, ...slice].map((scope) => ({ scope, root: this.#parts.store.root(scope) })),
    );
  }

  // Output and readers

  pollTransmit(): StateTransmit | undefined {
    return this.#parts.outbox.poll();
  }

  pollChange(): StateChange | undefined {
    return this.#parts.store.takeChange();
  }

  claims(scope: number, table: Table, keyHex: string, owners?: Iterable<string>): readonly Claim[] {
    return this.#parts.store.claims(scope, table, keyHex, owners);
  }

  records(scope: number, table: Table): Iterable<StateRecord> {
    return this.#parts.store.records(scope, table);
  }

  /**
   * Records that are kept but not in force, such as those of hosts that have been down for a while. For
   * diagnosis only.
   */
  hiddenRecords(scope: number, table: Table): Iterable<StateRecord> {
    return this.#parts.store.records(scope, table, false);
  }

  interests(): ReadonlySet<number> {
    return this.#parts.store.interests();
  }

  interested(scope: number): readonly string[] {
    const { store, rights } = this.#parts;
    const names = store.interested(scope);
    return scope === 0 ? names : names.filter((name) => name === this.#node || rights.mayUseVni(name, scope));
  }

  administrators(): readonly string[] {
    return this.interested(0).filter((name) => !this.#parts.rights.isWorker(name));
  }

  /**
   * Whether this host has received the records of an owner in a scope since its start, or knows that there
   * are none.
   */
  hasRecordsOf(scope: number, owner: string): boolean {
    const { owners, store, client } = this.#parts;
    const hasLog = (of: number): boolean => (store.log(of, owner)?.have ?? 0) > 0;
    if (owners.isVoid(owner)) return true;
    if (!owners.isVisible(owner) || !hasLog(0)) return false;
    if (hasLog(scope)) return true;
    // An empty log is never sent, so only the end of the initial sync shows that there is nothing to wait
    // for.
    return !client.isJoining(store.participates(owner, scope) ? scope : 0);
  }

  /** Whether this host has received the records of all live hosts, in all scopes that it keeps. */
  hasAllRecords(): boolean {
    return [0, ...this.interests()].every((scope) => this.hasAllRecordsIn(scope));
  }

  hasAllRecordsIn(scope: number): boolean {
    return this.interested(scope).every((owner) => owner === this.#node || this.hasRecordsOf(scope, owner));
  }

  /** Whether this host would know any cluster-wide record that an administrator announces. */
  hasRecordsOfAdministrators(): boolean {
    return this.administrators().length > 0 && this.hasAllRecordsIn(0);
  }

  root(scope: number): bigint {
    return this.#parts.store.root(scope);
  }

  /**
   * Event counts by name: "in:KIND" for messages; "refused:REASON" for refused parts of logs; "drop:REASON"
   * for malformed or oversized input, exceeded limits for signatures and comparisons, and full queues;
   * "divergence" (must stay 0); "withheld"; "renumbered"; "restarts-seen"; "hlc-ahead"; "too-many-holes";
   * "snapshot-out-of-order" (too many early chunks); "goodbyes"; "left-unsigned" if membership reported a
   * leave without a signed leave record.
   */
  counters(): ReadonlyMap<string, number> {
    return this.#parts.counters.all;
  }
}
