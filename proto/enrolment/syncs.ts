/**
 * Decides when this host synchronises with which member, answers the SYNCs of others, and remembers their
 * outcomes.
 *
 * A SYNC needs no gossip key. It therefore brings back a host that missed any number of key rotations, and
 * reconnects two parts of a cluster that rotated their keys separately.
 */
import type { Address } from '../env.ts';
import { setNewest } from '../maps.ts';
import { below, shuffle } from '../rng.ts';
import { isStandIn } from '../stand-in.ts';
import { decodeMeta } from '../swim/meta.ts';
import { isSameAddress, isUp } from '../swim/peer.ts';
import type { TunnelPsk } from '../tunnel/psk.ts';
import { Channel } from './channel.ts';
import type { ChannelDeps, Conversation } from './channel.ts';
import type { Checkpoints } from './checkpoints.ts';
import type { Dispute, EnrolmentDeps, Host } from './interface.ts';
import type { Invitation } from './invitation.ts';
import { Proofs } from './proofs.ts';
import type { Roster } from './roster.ts';
import { Sync } from './sync.ts';
import type { SyncOutcome } from './sync.ts';
import { memberPsk } from './token.ts';

interface UplinkPauses {
  pauseMs(keyHex: string): number;
}
type OnDone = (now: number, outcome: SyncOutcome) => void;

/** The minimum time between two SYNCs with the same host: for a requested one, and for a retry. */
const REQUEST_GAP_MS = 1_000;
const RETRY_GAP_MS = 5_000;
/**
 * A host tries one member that is down every `LOST_EVERY_MS`. With more than `LOST_SHARED_BY` hosts up, the
 * interval grows in proportion, so that the total rate stays the same.
 */
const LOST_EVERY_MS = 2_000;
const LOST_SHARED_BY = 16;
const LOST_AT_ONCE_WHEN_ALONE = 3;
/** About this many members call one that has restarted. */
const RESTART_CALLERS = 8;
const UNKNOWN_NAME_EVERY_MS = 10_000;
const RANDOM_EVERY_MS = 60_000;
/** A host does not count the time for which it is off or asleep, so it asks for the ages of revocations. */
const AGES_EVERY_MS = 3_600_000;
/** For this long, an unanswered SYNC confirms that a member is down. */
const SILENT_MS = 30_000;
/** Longer than gossip needs to give a name to another address. */
const ANSWER_KEPT_MS = 300_000;
const SOUGHT_MAX = 4;
const RUNNING_MAX = 16;
/** If slow hosts dialled faster than they accept, no SYNC would finish in time. */
const CAUTIOUS_RUNNING_MAX = 2;
const REMEMBERED_MAX = 16_384;

export class Syncs {
  readonly psk: TunnelPsk;
  /** Whether this host has agreed with another member since its start. */
  hasAgreed = false;
  readonly #deps: EnrolmentDeps & ChannelDeps;
  readonly #roster: Roster;
  readonly #checkpoints: Checkpoints;
  readonly #proofs: Proofs;
  /** The first two members with which this host has agreed, and those that were not alive until then. */
  readonly #witnesses = new Set<string>();
  readonly #absentees = new Set<string>();
  readonly #isCurrent: () => boolean;
  /** These four are by key. */
  readonly #silentMs = new Map<string, number>();
  readonly #running = new Set<string>();
  readonly #startedMs = new Map<string, number>();
  readonly #disputes = new Map<string, Dispute & { readonly isCertain: boolean }>();
  /**
   * By key: the address at which a member has recently answered. Gossip and the ledger know addresses only by
   * name, so they are wrong for a while after a host was replaced or renamed.
   */
  readonly #answers = new Map<string, { readonly addr: Address; readonly atMs: number }>();
  /** The issuers that have confirmed the secret of an invitation, as "ID KEY". */
  readonly #delivered = new Map<string, true>();
  /** The last known epoch of each permanent member, by key. */
  #epochs = new Map<string, bigint | undefined>();
  /** The names of the members that this host has yet to call after their restart or return. */
  readonly #toCall = new Set<string>();
  #lostMs = -Infinity;
  #randomMs = -Infinity;
  #tickMs = -Infinity;
  #agesMs: number | undefined;
  #scanned: { version: number; hash: string; lost: Host[]; up: Host[]; hasUnknown: boolean } | undefined;

  constructor(
    deps: EnrolmentDeps & ChannelDeps,
    roster: Roster,
    checkpoints: Checkpoints,
    isCurrent: () => boolean,
  ) {
    this.psk = memberPsk(deps.crypto, roster.ledger.founding.clusterId);
    this.#deps = deps;
    this.#roster = roster;
    this.#checkpoints = checkpoints;
    this.#proofs = new Proofs(deps, roster, checkpoints);
    this.#isCurrent = isCurrent;
  }

  disputes(): Dispute[] {
    return [...this.#disputes]
      .filter(([keyHex, { isCertain }]) => isCertain && this.#roster.view.membership.admitted.has(keyHex))
      .map(([, { host, revocations, refusal, lacksCheckpoint }]) => ({
        host,
        revocations,
        refusal,
        ...(lacksCheckpoint && { lacksCheckpoint }),
      }));
  }

  /** The keys of the other issuers to which this host, as the inviter, has not delivered the secret yet. */
  pendingIssuers(invitation: Invitation): string[] {
    const { self, view } = this.#roster;
    if (invitation.inviterKeyHex !== self.keyHex || view.stateOf(invitation, this.#deps.wall()) !== 'open')
      return [];
    return invitation.issuerKeys.filter(
      (keyHex) => keyHex !== self.keyHex && !this.#delivered.has(`${invitation.id} ${keyHex}`),
    );
  }

  /**
   * The conversation with a host that dialled this one with the members' psk. The name is not checked,
   * because a renamed host sends the admission for its new name only during the SYNC.
   */
  accept(channel: Channel, { keyHex }: Host): Conversation {
    // After a SYNC, the dialler would try to gossip with a host that has left.
    if (this.#deps.swim.self.state === 'left')
      return { handleMessage: () => channel.end(), handleFailure: () => {} };
    const startSync = (): Sync => this.#converse(channel, keyHex, () => {});
    const isAdmitted = this.#roster.view.membership.admitted.has(keyHex);
    return isAdmitted ? startSync() : this.#proofs.accept(channel, keyHex, startSync);
  }

  withName(now: number, name: string, gapMs = REQUEST_GAP_MS): boolean {
    const host = this.#roster.view.members.get(name);
    const addr = this.addressOf(name);
    return host !== undefined && addr !== undefined && this.start(now, host.keyHex, addr, gapMs);
  }

  /** Whether a member has just failed to answer a SYNC. Otherwise this starts one. */
  confirmSilence(now: number, { name, keyHex }: Host): boolean {
    if (now - (this.#silentMs.get(keyHex) ?? -Infinity) < SILENT_MS || this.addressOf(name) === undefined)
      return true;
    this.withName(now, name, RETRY_GAP_MS);
    return false;
  }

  withIp(now: number, ip: string, gapMs = REQUEST_GAP_MS): boolean {
    const names = [...this.#roster.view.members.keys()].filter((name) => this.addressOf(name)?.ip === ip);
    return names.filter((name) => this.withName(now, name, gapMs)).length > 0;
  }

  /** The key of the worker whose last known address this is. */
  workerAt(addr: Address): string | undefined {
    return [...this.#roster.view.members.values()].find(({ name, grant }) => {
      const known = grant && this.addressOf(name);
      return known !== undefined && isSameAddress(known, addr);
    })?.keyHex;
  }

  /** See `EnrolmentNode.seek`. An attempt at the former address, which takes long, does not delay these. */
  seek(now: number, addr: Address, onDone: () => void): void {
    const { swim } = this.#deps;
    const servers = [...this.#roster.view.members.values()].flatMap((host) => {
      const known = this.addressOf(host.name);
      return known === undefined || isStandIn(known.ip) ? [] : { ...host, known };
    });
    const isNew = isStandIn(swim.self.addr.ip) && !servers.some(({ known }) => isSameAddress(known, addr));
    const upLast = ({ name }: Host): number => Number(isUp(swim.member(name)));
    const sought = isNew ? servers.sort((a, b) => upLast(a) - upLast(b)).slice(0, SOUGHT_MAX) : [];
    let pending = 1;
    const finish = (): void => (--pending === 0 ? onDone() : undefined);
    for (const { keyHex } of sought) if (this.#dial(now, keyHex, addr, finish)) pending++;
    finish();
  }

  /** The address at which to dial a member. */
  addressOf(name: string): Address | undefined {
    const keyHex = this.#roster.view.members.get(name)?.keyHex ?? '';
    const answer = isUp(this.#deps.swim.member(name)) ? undefined : this.#answers.get(keyHex);
    return (
      answer?.addr ?? this.#announcedBy(name) ?? this.#formerAddress(keyHex) ?? this.#restoredAddress(keyHex)
    );
  }

  mayDial(keyHex: string): boolean {
    return keyHex !== this.#roster.self.keyHex && !this.#roster.view.isRevoked(keyHex);
  }

  /** False if no SYNC was started. */
  start(now: number, keyHex: string, addr: Address, gapMs: number, onDone?: OnDone): boolean {
    const { swim } = this.#deps;
    const isTooSoon = now - (this.#startedMs.get(keyHex) ?? -Infinity) < gapMs;
    const runningMax = swim.isCautious && onDone === undefined ? CAUTIOUS_RUNNING_MAX : RUNNING_MAX;
    if (isTooSoon || this.#running.has(keyHex) || this.#running.size >= runningMax) return false;
    // A host that has left dials only on behalf of a command, which waits for the outcome.
    if (!this.mayDial(keyHex) || (!isUp(swim.self) && onDone === undefined)) return false;
    const finish: OnDone = (later, outcome) => {
      this.#running.delete(keyHex);
      if (outcome.type === 'failed' && outcome.isSilent)
        setNewest(this.#silentMs, keyHex, later, REMEMBERED_MAX);
      else this.#silentMs.delete(keyHex);
      onDone?.(later, outcome);
    };
    setNewest(this.#startedMs, keyHex, now, REMEMBERED_MAX);
    if (!this.#dial(now, keyHex, addr, finish)) return false;
    this.#running.add(keyHex);
    return true;
  }

  /** Call once a second. A member that is down is dialled no more often than its uplink, if it has one. */
  tick(now: number, uplinks: UplinkPauses): void {
    const { swim, rng } = this.#deps;
    for (const [keyHex, { atMs }] of this.#answers)
      if (now - atMs > ANSWER_KEPT_MS) this.#answers.delete(keyHex);
    const { lost, up, hasUnknown } = this.#scan(now);
    this.#retry(now);
    for (const [ip, atMs] of swim.undecryptableSenders())
      if (atMs >= this.#tickMs) this.withIp(now, ip, RETRY_GAP_MS);
    this.#tickMs = now;
    if (lost.length > 0) this.#tryLost(now, lost, up.length, uplinks);
    const needsLists = !this.hasAgreed || this.#roster.hasDoubts;
    const everyMs = needsLists ? REQUEST_GAP_MS : hasUnknown ? UNKNOWN_NAME_EVERY_MS : RANDOM_EVERY_MS;
    if (up.length === 0 || now - this.#randomMs < everyMs) return;
    this.#randomMs = now;
    this.withName(
      now,
      up[below(rng, up.length)]!.name,
      this.#roster.hasDoubts ? REQUEST_GAP_MS : RETRY_GAP_MS,
    );
  }

  /** Starts the SYNCs that deliver the secrets of reusable tokens. */
  deliver(now: number, gapMs: number): void {
    const { ledger, view } = this.#roster;
    for (const invitation of ledger.invitations.values())
      for (const keyHex of this.pendingIssuers(invitation)) this.withName(now, view.nameOf(keyHex), gapMs);
  }

  #dial(now: number, keyHex: string, addr: Address, onDone: OnDone): boolean {
    const { swim } = this.#deps;
    const finish: OnDone = (later, outcome) => {
      if (outcome.type === 'agreed') {
        const name = this.#roster.view.nameOf(keyHex);
        this.#noteAnswer(later, keyHex, addr);
        // Rejoin the gossip of a member that was down, unless this host has left: joining would undo the
        // leave.
        if (swim.member(name)?.state !== 'alive' && isUp(swim.self)) swim.join(later, [addr]);
      }
      onDone(later, outcome);
    };
    const to = { addr, keyHex, psk: this.psk };
    const isDialled = Channel.dial(now, this.#deps, to, (channel) => this.#converse(channel, keyHex, finish));
    this.#deps.onWake();
    return isDialled;
  }

  /** Synchronises with the particular hosts from which this one needs something. */
  #retry(now: number): void {
    const { ledger, view, hasDoubts } = this.#roster;
    if (ledger.isAdopting && !this.hasAgreed) this.withName(now, view.nameOf(ledger.founding.keyHex));
    if (hasDoubts) {
      const [latest] = [...this.#deps.state.revocations.list()].sort((a, b) => b.stamp - a.stamp);
      if (latest !== undefined) this.withName(now, view.nameOf(latest.byKeyHex));
    }
    for (const keyHex of this.#disputes.keys()) {
      if (view.membership.admitted.has(keyHex)) this.withName(now, view.nameOf(keyHex), RETRY_GAP_MS);
      else this.#disputes.delete(keyHex);
    }
    for (const name of this.#toCall)
      if (!view.members.has(name) || this.withName(now, name)) this.#toCall.delete(name);
    this.deliver(now, REQUEST_GAP_MS);
  }

  /** A member that has restarted may have been restored, and then may know nobody that it could call. */
  #noteRestarts(upCount: number): void {
    const { swim, rng } = this.#deps;
    const { view, self } = this.#roster;
    const before = this.#epochs;
    this.#epochs = new Map();
    for (const { name, keyHex, isEphemeral } of view.members.values()) {
      if (isEphemeral || keyHex === self.keyHex) continue;
      const [member, known] = [swim.member(name), before.get(keyHex)];
      const epoch = member === undefined ? known : decodeMeta(member.meta)?.epoch;
      this.#epochs.set(keyHex, epoch);
      if (known !== undefined && epoch !== known && rng.float() * upCount < RESTART_CALLERS)
        this.#toCall.add(name);
    }
  }

  /**
   * This host may have joined behind a partition. If its only witness is restored meanwhile, no other host
   * has its admission, so it calls the first absent member that turns out to be alive.
   */
  #noteReturn(name: string, state: string | undefined): void {
    if (this.#witnesses.size > 1) return;
    if (state !== 'alive') this.#absentees.add(name);
    else if (this.#absentees.delete(name) && !this.#witnesses.has(name)) {
      this.#toCall.add(name);
      this.#absentees.clear();
    }
  }

  /** Tries the members that are down in turn. */
  #tryLost(now: number, lost: Host[], upCount: number, uplinks: UplinkPauses): void {
    if (upCount > 0 && now - this.#lostMs < LOST_EVERY_MS * Math.max(1, upCount / LOST_SHARED_BY)) return;
    this.#lostMs = now;
    shuffle(this.#deps.rng, lost);
    const triedMs = ({ keyHex }: Host): number => this.#startedMs.get(keyHex) ?? -Number.MAX_SAFE_INTEGER;
    lost.sort((a, b) => triedMs(a) - triedMs(b));
    for (const { name, keyHex } of lost.slice(0, upCount === 0 ? LOST_AT_ONCE_WHEN_ALONE : 1))
      this.withName(now, name, Math.max(RETRY_GAP_MS, uplinks.pauseMs(keyHex)));
  }

  /** Compares the members with the hosts that gossip knows, and stores their addresses. */
  #scan(now: number): { lost: Host[]; up: Host[]; hasUnknown: boolean } {
    const { swim } = this.#deps;
    const { ledger, view, self } = this.#roster;
    if (this.#scanned?.version === swim.version && this.#scanned.hash === view.hash) return this.#scanned;
    const addresses = new Map<string, Address>();
    const lost: Host[] = [];
    const up: Host[] = [];
    for (const host of view.members.values()) {
      const member = swim.member(host.name);
      const addr = isUp(member) ? member!.addr : this.addressOf(host.name);
      if (host.keyHex === self.keyHex) continue;
      this.#noteReturn(host.name, member?.state);
      if (addr === undefined) continue;
      // A host also leaves when it stops without containers. A permanent one may return from a backup that
      // knows no address. Across a router, only one of the two can call the other again.
      const isSought = member?.state !== 'left' || !host.isEphemeral;
      if (isSought || isStandIn(addr.ip) || isStandIn(swim.self.addr.ip)) addresses.set(host.name, addr);
      if (isSought) (isUp(member) ? up : lost).push(host);
    }
    this.#noteRestarts(up.length);
    const hasUnknown = swim.members().some((member) => isUp(member) && !view.members.has(member.name));
    this.#scanned = { version: swim.version, hash: view.hash, lost, up, hasUnknown };
    const isKept = ([name, { ip, port }]: [string, Address]): boolean =>
      addresses.get(name)?.ip === ip && addresses.get(name)?.port === port;
    const hasGrown = addresses.size > ledger.addresses.size;
    // Only the host behind a router can open the connection to a new member.
    if (![...ledger.addresses].every(isKept) || (hasGrown && isStandIn(swim.self.addr.ip)))
      this.#roster.learn(now, { ...ledger, addresses });
    else if (hasGrown) this.#roster.learnAddresses(now, addresses);
    return this.#scanned;
  }

  /** Only a host behind a router needs this. Any other host is called by a member that has moved. */
  #noteAnswer(now: number, keyHex: string, addr: Address): void {
    const announced = this.#announcedBy(this.#roster.view.nameOf(keyHex));
    if (!isStandIn(this.#deps.swim.self.addr.ip) || isStandIn(announced?.ip ?? '')) return;
    this.#answers.set(keyHex, { addr, atMs: now });
    if (announced === undefined || !isSameAddress(announced, addr)) this.#scanned = undefined;
  }

  /** The ledger gets the new name of a server before its address, and this host may restart in between. */
  #formerAddress(keyHex: string): Address | undefined {
    const { ledger, view } = this.#roster;
    if (!isStandIn(this.#deps.swim.self.addr.ip)) return undefined;
    for (const { name, keyHex: owner } of ledger.admissions.values())
      if (owner === keyHex && !view.members.has(name) && ledger.addresses.has(name))
        return ledger.addresses.get(name);
    return undefined;
  }

  /** The ledger drops the address of a revoked host, and the undoing of the revocation brings it back. */
  #restoredAddress(keyHex: string): Address | undefined {
    const undoing = this.#deps.state.revocations.about(keyHex);
    return undoing?.action === 'restore' ? undoing.addr : undefined;
  }

  #announcedBy(name: string): Address | undefined {
    return this.#deps.swim.member(name)?.addr ?? this.#roster.ledger.addresses.get(name);
  }

  #converse(channel: Channel, keyHex: string, finish: OnDone): Sync {
    const { revocations } = this.#deps.state;
    const needsAges =
      (this.#agesMs === undefined || this.#tickMs - this.#agesMs >= AGES_EVERY_MS) &&
      revocations.list().some((each) => revocations.ages.isRecent(each));
    const onDone: OnDone = (now, outcome) => {
      if (outcome.type === 'agreed' && (needsAges || this.#agesMs === undefined)) this.#agesMs = now;
      const host = this.#roster.view.nameOf(keyHex);
      this.#note(host, keyHex, outcome);
      finish(now, outcome);
      this.#deps.onEvent(now, { type: 'synced', host, error: errorOf(outcome) });
    };
    return new Sync(
      {
        deps: this.#deps,
        roster: this.#roster,
        checkpoints: this.#checkpoints,
        isCurrent: this.#isCurrent,
        needsAges,
        onDone,
      },
      channel,
      keyHex,
    );
  }

  #note(host: string, keyHex: string, outcome: SyncOutcome): void {
    if (outcome.type === 'failed') return;
    if (outcome.type !== 'refused') this.#deps.counters.add(`sync:${outcome.type}`);
    if (outcome.type === 'agreed') {
      this.hasAgreed = true;
      if (this.#witnesses.size <= 1) this.#witnesses.add(host);
      this.#disputes.delete(keyHex);
      for (const id of outcome.delivered) setNewest(this.#delivered, `${id} ${keyHex}`, true, REMEMBERED_MAX);
      return;
    }
    const revocations = outcome.type === 'disputed' ? outcome.revocations : [];
    const refusal = outcome.type === 'refused' ? outcome.refusal : undefined;
    // An admission that is still spreading can cause a refusal or a difference once, so only a repetition is
    // certain.
    const isCertain = revocations.length > 0 || refusal?.reason === 'revoked' || this.#disputes.has(keyHex);
    this.#disputes.set(keyHex, {
      host,
      revocations,
      refusal,
      isCertain,
      ...(outcome.type === 'disputed' && outcome.lacksCheckpoint && { lacksCheckpoint: true }),
    });
  }
}

export function errorOf(outcome: SyncOutcome): string | undefined {
  switch (outcome.type) {
    case 'agreed':
      return undefined;
    case 'disputed':
      return 'the two hosts disagree about the members of the cluster';
    case 'refused':
      return 'the other host does not accept this one as a member';
    default:
      return outcome.error;
  }
}
