/** Creates the parts of a State and connects them. */
import { Backoff } from '../../backoff.ts';
import type { LogName } from '../../signing.ts';
import { Bulk } from '../repair/bulk.ts';
import { Counters } from '../../counters.ts';
import { Divergence } from '../repair/divergence.ts';
import { Epidemic } from '../spread/epidemic.ts';
import { LeaveRecords } from '../log/leave-records.ts';
import { Distributor } from '../spread/distributor.ts';
import { FEW_HOSTS, Gaps } from '../repair/gaps.ts';
import { Heads } from '../spread/heads.ts';
import { Hlc } from '../records/hlc.ts';
import { ClusterClock } from '../trust/cluster-clock.ts';
import { Identities } from '../trust/identities.ts';
import { EPOCH_GAP } from '../interface.ts';
import { Merge } from '../repair/merge.ts';
import { encodeOutdated, encodePull } from '../wire/messages.ts';
import type { StateConfig, StateDeps } from './options.ts';
import { Outbox, URGENCY } from '../sending/outbox.ts';
import { OwnLogs } from '../log/own-logs.ts';
import { Owners } from '../log/owners.ts';
import { PeerRates } from '../sending/peer-rates.ts';
import { Peers } from './peers.ts';
import { Piggyback } from '../spread/piggyback.ts';
import { Revocations } from '../trust/revocations.ts';
import { Rights } from '../trust/rights.ts';
import { Store } from '../log/store.ts';
import { UnknownOwners } from '../trust/unknown-owners.ts';
import { SyncClient } from '../repair/sync-client.ts';
import { SyncServer } from '../repair/sync-server.ts';
import { Targets } from '../sending/targets.ts';
import { TreeRepair } from '../repair/tree-repair.ts';

export type Parts = ReturnType<typeof makeParts>;

/**
 * A scope whose updates could not all be forwarded is synced early. The delay lets the burst of updates end
 * first.
 */
const EARLY_SYNC_MS = 1_000;
/** Two hosts with the same name would start new epochs in turn forever. Increasing pauses limit that. */
const RENUMBER_MIN_MS = 1_000;
const RENUMBER_MAX_MS = 64_000;

export function makeParts(config: StateConfig, deps: StateDeps) {
  const { rng, wall, lag, signer, verifier, fault } = deps;
  const { node: self, packetBytes, recordsPerLog } = config;
  const selfKey = signer.publicKey;
  const counters = new Counters();
  const hlc = new Hlc(wall);
  const owners = new Owners(self, config.deadHoldMs);
  const store = new Store(self, owners, recordsPerLog, config.ownersPerScope);
  const identities = new Identities(self, selfKey, deps.identities ?? {});
  const rights = new Rights(identities);
  store.permits = (owner, scope, table, keyHex) => rights.permits(owner, scope, table, keyHex);
  owners.isVoid = (name) => identities.isVoidName(name);
  identities.isMember = (name) => owners.isMember(name);
  const ownLogs = new OwnLogs(config, store, hlc, signer, verifier);
  const unknownOwners = new UnknownOwners(store, owners, identities);
  const targets = new Targets(self, store, rng, lag);
  const outbox = new Outbox(config.rateBytes, config.burstBytes, () => counters.add('drop:outbox'), fault);
  const bulk = new Bulk({ self, signer, verifier, fault });
  const divergence = new Divergence();
  const leaveRecords = new LeaveRecords();
  const host = { self, selfKey, rng, wall, signer, verifier, fault, packetBytes, recordsPerLog };
  const records = { counters, hlc, owners, store, identities, rights, ownLogs, unknownOwners, leaveRecords };
  const base = { ...host, ...records, targets, outbox, bulk, divergence };

  const merge = new Merge(base);
  const epidemic = new Epidemic(store, targets, outbox, counters);
  const heads = new Heads(targets, outbox, packetBytes);
  const gaps = new Gaps(base);
  const piggyback = new Piggyback();
  const client = new SyncClient(store, targets, outbox, rng, config.syncIntervalMs);
  const clock = new ClusterClock(base);
  const revocations = new Revocations({ ...base, wall: () => clock.read(), saved: deps.revocations ?? [] });
  const peers = new Peers({ ...base, heads, gaps, merge, client });
  const distributor = new Distributor({ ...base, merge, epidemic, heads, gaps, piggyback });

  /**
   * Another host has more of our own log than we do, with our signature: this host was cloned or has lost its
   * state.
   */
  const backoff = new Backoff(RENUMBER_MIN_MS, RENUMBER_MAX_MS);
  const isAhead = (name: LogName, head: number): boolean => {
    const have = ownLogs.log(name.scope)?.have ?? 0;
    return name.epoch > ownLogs.epoch || (name.epoch === ownLogs.epoch && head > have);
  };
  const renumberAbove = (now: number, epoch: bigint): void => {
    if (!backoff.take(now)) return;
    counters.add('renumbered');
    ownLogs.renumber(now, epoch + EPOCH_GAP);
    // The next run starts above this host's own pin.
    identities.accept(self, selfKey, ownLogs.epoch);
  };
  merge.onOwn = (now, name, head) => {
    if (isAhead(name, head)) renumberAbove(now, name.epoch);
  };

  // A restore and a wrong clock can give a host an epoch that it has ended before. A peer that has restarted
  // since has no signed record of that, but only its pin.
  const outdatedRates = new PeerRates(1, 1);
  merge.onOutdated = (now, owner) => {
    if (owners.isPeer(owner) && outdatedRates.take(now, owner, 1))
      outbox.send(URGENCY.control, owner, encodeOutdated(identities.minEpochOf(owner)), false);
  };
  const handleOutdated = (now: number, from: string, minEpoch: bigint): void => {
    if (minEpoch > ownLogs.epoch && owners.isPeer(from) && !ownLogs.hasLeft) renumberAbove(now, minEpoch);
  };
  const hintBackoff = new Backoff(RENUMBER_MIN_MS, RENUMBER_MAX_MS);
  const onOwnHint = (now: number, from: string, name: LogName, head: number): void => {
    if (!isAhead(name, head) || !owners.isPeer(from) || !hintBackoff.take(now)) return;
    // The hint is not signed, so ask for proof. A peer that really has more can send our signed blocks.
    outbox.send(URGENCY.control, from, encodePull(name, Math.max(0, head - 1)), false);
  };
  const sendLeaveRecord = (to: string, owner: string, epoch: bigint): boolean => {
    const bytes = leaveRecords.of(owner, epoch);
    if (bytes !== undefined) outbox.send(URGENCY.forward, to, bytes, false);
    return bytes !== undefined;
  };
  const server = new SyncServer({
    ...base,
    isJoining: (scope) => client.isJoining(scope),
    onOwnHint,
    sendLeaveRecord,
  });

  const treeRepair = new TreeRepair({
    ...base,
    writeTombstone: (now, scope, { table, key }) => ownLogs.writeTombstone(now, scope, table, key),
    sendSnapshot: (log, peer) => server.sendSnapshot(log, peer),
    requestSnapshot: (log) => server.requestSnapshot(log),
    suspect: (log, peer, atMs) => divergence.suspect(log, peer, atMs),
  });

  targets.admitted = () => identities.admitted?.size ?? 0;
  merge.onOwnHint = onOwnHint;
  gaps.onIncomplete = (now, log) => {
    counters.add('withheld');
    treeRepair.start(now, log, log.owner);
  };
  divergence.onDue = (now, log, peer) => treeRepair.start(now, log, peer);
  outbox.bulk = () => bulk.next();
  outbox.hasBulk = () => !bulk.isIdle;
  gaps.isComing = (now, log) => merge.isComing(now, log);
  gaps.isSyncing = (scope) => client.isJoining(scope) && store.interestedAtMost(scope) > FEW_HOSTS;
  gaps.onGiveUp = (now, scope) => client.trigger(now, scope, undefined);
  epidemic.onOverflow = (now, scope) => client.trigger(now, scope, undefined, EARLY_SYNC_MS);
  const spreading = { merge, epidemic, heads, gaps, piggyback, distributor };
  const repair = { sendLeaveRecord, handleOutdated, client, server, treeRepair };
  return { ...base, ...spreading, ...repair, clock, revocations, peers };
}
