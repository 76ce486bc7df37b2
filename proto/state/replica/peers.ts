/**
 * Applies membership changes to the state: whose records are valid, and which members to notify or to sync
 * with when they appear, return, or join a network of this host.
 */
import type { Rng } from '../../env.ts';
import type { Bulk } from '../repair/bulk.ts';
import type { Counters } from '../../counters.ts';
import type { LeaveRecords } from '../log/leave-records.ts';
import { FEW_HOSTS } from '../repair/gaps.ts';
import type { Gaps } from '../repair/gaps.ts';
import type { Heads } from '../spread/heads.ts';
import type { Identities } from '../trust/identities.ts';
import type { Merge } from '../repair/merge.ts';
import type { OwnLogs } from '../log/own-logs.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { OwnerEvent, Owners } from '../log/owners.ts';
import type { Store } from '../log/store.ts';
import type { UnknownOwners } from '../trust/unknown-owners.ts';
import type { SyncClient } from '../repair/sync-client.ts';
import type { Outbox } from '../sending/outbox.ts';
import { URGENCY } from '../sending/outbox.ts';
import { DIRECT_MAX, MEDIUM_MAX } from '../sending/targets.ts';
import { encodePull } from '../wire/messages.ts';
import { vniOfKeyHex } from '../values/interest.ts';

export interface PeersDeps {
  readonly self: string;
  readonly rng: Rng;
  readonly owners: Owners;
  readonly store: Store;
  readonly ownLogs: OwnLogs;
  readonly heads: Heads;
  readonly gaps: Gaps;
  readonly merge: Merge;
  readonly outbox: Outbox;
  readonly bulk: Bulk;
  readonly client: SyncClient;
  readonly identities: Identities;
  readonly unknownOwners: UnknownOwners;
  readonly leaveRecords: LeaveRecords;
  readonly counters: Counters;
}

/**
 * For this long after its start, a host announces its logs to every new member. Later it does so only in
 * small clusters.
 */
const RECENT_START_MS = 30_000;
/** Keeps all hosts that saw the same member return from syncing with it at the same moment. */
const HEAL_JITTER_MS = 1_000;
/**
 * About this many hosts sync with a returning member. That is enough, because each exchange updates both
 * sides, and digests reveal what is still missing.
 */
const SYNCS_PER_RETURN = 8;

export class Peers {
  readonly #deps: PeersDeps;
  /** For a peer's log of scope 0: the VNIs whose logs were announced to it, with its epoch at that time. */
  readonly #announced = new WeakMap<OwnerLog, Map<number, bigint>>();
  #startedMs = 0;

  constructor(deps: PeersDeps) {
    this.#deps = deps;
  }

  start(now: number): void {
    this.#startedMs = now;
  }

  handleAlive(now: number, name: string, epoch: bigint | undefined): void {
    const { owners, store, unknownOwners } = this.#deps;
    const wasUnknown = unknownOwners.includes(name);
    const { event, isNew } = owners.alive(name, epoch);
    if (wasUnknown) unknownOwners.becameMember(name);
    store.forgetInterested();
    this.#follow(event);
    if (!isNew || epoch === undefined) return;
    // A restarted host announces its logs, and syncs by itself.
    const isStarting = epoch > this.#epochOf(name) && store.interestedAtMost(0) > FEW_HOSTS;
    this.#peerAppeared(now, name, event !== undefined && !isStarting);
  }

  handleDead(now: number, name: string): void {
    const { owners, store, bulk } = this.#deps;
    this.#follow(owners.dead(now, name));
    store.forgetInterested();
    bulk.forget(name);
  }

  /**
   * Membership is not signed. A host without a signed leave record may still be there, so it is treated as
   * dead.
   */
  handleLeft(now: number, name: string): void {
    const { owners, store, bulk, identities, counters } = this.#deps;
    const epoch = this.#epochOf(name);
    if (epoch > 0n && !identities.isRetired(name, epoch)) {
      counters.add('left-unsigned');
      this.handleDead(now, name);
      return;
    }
    this.#follow(owners.left(now, name, epoch));
    store.forgetInterested();
    bulk.forget(name);
  }

  /** Handles the leave records that were received. */
  handleLeaveRecords(now: number): void {
    for (const log of this.#deps.leaveRecords.take()) this.#handleLeaveRecord(now, log);
  }

  /**
   * Only membership decides whether the host is still a member. So a replayed leave record ends only its old
   * epoch.
   */
  #handleLeaveRecord(now: number, log: OwnerLog): void {
    const { owners, store, identities, leaveRecords, counters } = this.#deps;
    const { owner, epoch } = log;
    if (identities.isRetired(owner, epoch)) return;
    counters.add('goodbyes');
    leaveRecords.keep(log);
    identities.retire(owner, epoch);
    store.touchOwner(owner);
    const isGone = this.#epochOf(owner) <= epoch && owners.liveness(owner) !== 'alive';
    if (isGone) this.#follow(owners.left(now, owner, epoch));
    else for (const other of store.logsOf(owner)) if (other.epoch <= epoch) this.#remove(other);
    store.forgetInterested();
  }

  /** Removes records whose keys are no longer valid, after revocations or changes of the operator's list. */
  handleIdentities(): void {
    const { self, store, identities, leaveRecords, bulk } = this.#deps;
    const ended = new Set<string>();
    for (const scope of store.scopes()) {
      for (const { owner, key } of store.logs(scope))
        if (owner !== self && identities.isVoid(owner, key)) ended.add(owner);
    }
    for (const owner of ended) {
      // Queue its keys as changed, so that readers notice that its claims are gone.
      store.touchOwner(owner);
      for (const log of store.logsOf(owner)) this.#remove(log);
      leaveRecords.forget(owner);
      bulk.forget(owner);
    }
    store.forgetInterested();
  }

  /**
   * A name has become valid, or has another key. Records that it sent before were refused, and are fetched
   * again.
   */
  handleAdmitted(now: number, name: string): void {
    this.#deps.store.touchOwner(name);
    if (this.#deps.owners.isPeer(name)) this.#peerAppeared(now, name, true);
  }

  /** Handles expired holds, and removes owners that were absent too long. True if there were any. */
  handleDeadline(now: number): boolean {
    const events = this.#deps.owners.handleDeadline(now, (owner) => this.#epochOf(owner));
    for (const event of events) this.#follow(event);
    return events.length > 0;
  }

  /** A host, possibly this one, joined or left a network. */
  interestChanged(now: number, log: OwnerLog, keyHex: string): void {
    const { owner, epoch } = log;
    const { self, store, ownLogs, client, owners, heads } = this.#deps;
    const vni = vniOfKeyHex(keyHex);
    if (vni === undefined) return;
    const isOurs = store.interests().has(vni);
    const announced = this.#announced.get(log) ?? new Map<number, bigint>();
    if (!store.participates(owner, vni)) announced.delete(vni);
    if (owner === self && isOurs) {
      ownLogs.open(now, vni);
      client.open(now, vni);
    } else if (owner === self) {
      client.close(vni);
      store.leaveScope(vni);
    } else if (isOurs && owners.isPeer(owner)) {
      client.kick(now, vni);
      // The record also changes with each container of its owner.
      if (announced.get(vni) === epoch || !store.participates(owner, vni)) return;
      this.#announced.set(log, announced.set(vni, epoch));
      heads.announceTo(now, owner, ownLogs.log(vni));
      if (store.log(vni, owner) === undefined) this.#ask(now, vni, owner);
    }
  }

  /**
   * A peer appeared or returned. It may have missed our updates, and after a partition we may have missed
   * others.
   */
  #peerAppeared(now: number, name: string, isBack: boolean): void {
    const { store, ownLogs, heads, client } = this.#deps;
    if (now - this.#startedMs < RECENT_START_MS || client.isJoining(0) || this.#isSmall(0)) {
      for (const log of ownLogs.all()) {
        if (log.scope === 0 || store.participates(name, log.scope)) heads.announceTo(now, name, log);
      }
    }
    for (const scope of [0, ...store.interests()]) {
      if (scope !== 0 && !store.participates(name, scope)) continue;
      client.kick(now, scope);
      if (isBack && this.#shouldSync(scope)) client.trigger(now, scope, name, this.#jitter());
      else if (isBack || store.log(scope, name) === undefined) this.#ask(now, scope, name);
    }
  }

  /**
   * Asks a peer for the part of its log that we lack, because only a host that has just started announces its
   * logs. A peer without news does not respond. In large clusters, digests reveal the difference instead.
   */
  #ask(now: number, scope: number, name: string): void {
    const { store, client, gaps, outbox } = this.#deps;
    const log = store.log(scope, name);
    if (log !== undefined) {
      if (this.#isSmall(scope)) outbox.send(URGENCY.control, name, encodePull(log.name, log.have), false);
    } else if (!client.isJoining(scope) && store.interested(scope).length <= MEDIUM_MAX)
      gaps.expect(now, scope, name, this.#jitter());
    else if (this.#isSmall(scope)) client.trigger(now, scope, name, this.#jitter());
  }

  /**
   * Decides at random, so that only some hosts of a large cluster sync with a returning member. When a whole
   * partition returns, each host still syncs with some of its members.
   */
  #shouldSync(scope: number): boolean {
    const { store, rng } = this.#deps;
    return rng.float() * store.interestedAtMost(scope) < SYNCS_PER_RETURN;
  }

  #isSmall(scope: number): boolean {
    return this.#deps.store.interestedAtMost(scope) <= DIRECT_MAX;
  }

  #jitter(): number {
    return this.#deps.rng.float() * HEAL_JITTER_MS;
  }

  #follow(event: OwnerEvent | undefined): void {
    const { store } = this.#deps;
    if (event === undefined) return;
    // Queue changes before removing the records. The owner is invisible by now, so removing them notifies
    // nobody.
    store.touchOwner(event.owner);
    if (event.type === 'removed') {
      for (const log of store.logsOf(event.owner)) this.#remove(log);
    }
  }

  #remove(log: OwnerLog): void {
    const { store, merge, gaps } = this.#deps;
    store.removeLog(log);
    merge.forget(log);
    gaps.forget(log);
  }

  /** The highest known epoch of an owner. */
  #epochOf(owner: string): bigint {
    let epoch = 0n;
    for (const log of this.#deps.store.logsOf(owner)) if (log.epoch > epoch) epoch = log.epoch;
    return epoch;
  }
}
