import { Counters } from '../counters.ts';
import type { Address, FaultInjector, Rng } from '../env.ts';
import { ipToBytes } from '../address.ts';
import type { Lag } from '../lag.ts';
import { decodeMessage } from '../memberlist/messages.ts';
import type { Message } from '../memberlist/messages.ts';
import { openPacket } from '../memberlist/packet.ts';
import { WireError } from '../memberlist/wire-error.ts';
import { Awareness } from './awareness.ts';
import { Bans } from './bans.ts';
import { BroadcastQueue } from './broadcast-queue.ts';
import { Fifo, IN_KEY, dropBanned } from './context.ts';
import type { SwimContext } from './context.ts';
import type { EnrolmentStreams } from './enrolment-streams.ts';
import { Exchange } from './exchange.ts';
import type {
  Banned,
  Detour,
  LeaveReason,
  Member,
  OutdatedHost,
  ReachedListener,
  StreamAction,
  SwimCounters,
  SwimDelegate,
  SwimEvent,
  SwimNode,
  Transmit,
} from './interface.ts';
import { MemberTable } from './member-table.ts';
import type { Members } from './member-table.ts';
import { Membership } from './membership.ts';
import type { MemberCheck } from './membership.ts';
import { checkMeta, settingsOf } from './options.ts';
import type { SwimOptions, SwimSettings } from './options.ts';
import { OutdatedHosts } from './outdated-hosts.ts';
import { PacketSender } from './packet-sender.ts';
import { addressKey } from './peer.ts';
import type { OwnPeer } from './peer.ts';
import { Prober } from './prober.ts';
import { Rejoin } from './rejoin.ts';
import { RelocationNotices } from './relocation-notices.ts';
import { Relocations } from './relocation.ts';
import type { RelocationCheck } from './relocation.ts';
import { Encryption } from './encryption.ts';
import type { EncryptionDeps } from './encryption.ts';
import { UnknownSenders } from './unknown-senders.ts';
import { TimerHeap } from './timer-heap.ts';
import { ownVersions } from './versions.ts';
import { PeriodicTasks } from './periodic-tasks.ts';

/**
 * A memberlist member as a pure object. It speaks protocol version 2 and understands 1 to 5. interface.ts has
 * the contract. This file connects the parts and dispatches input. The rules are in membership.ts, prober.ts,
 * exchange.ts and rejoin.ts.
 *
 * The same options, seed and calls always give the same packets. The first input or command starts the
 * member.
 */
export interface SwimDeps {
  readonly rng: Rng;
  readonly delegate: SwimDelegate;
  readonly encryption?: EncryptionDeps | undefined;
  /** Checks signed changes of address. Without it live members can't change theirs. */
  readonly isSignedRelocation?: RelocationCheck | undefined;
  readonly onReached?: ReachedListener | undefined;
  readonly lag: Lag;
  /** In simulations only. */
  readonly fault?: FaultInjector | undefined;
  /** For simulations of many hosts, which share member tables. */
  readonly members?: Members;
}

export class Swim implements SwimNode {
  /** Set while this host is in a closed cluster. */
  detour: Detour | undefined;
  /** The state layer and the probes of the data path share this estimate. */
  readonly lag: Lag;
  readonly #settings: SwimSettings;
  readonly #context: SwimContext;
  readonly #timers = new TimerHeap();
  readonly #transmits = new Fifo<Transmit>();
  readonly #streamActions = new Fifo<StreamAction>();
  readonly #events = new Fifo<SwimEvent>();
  readonly #counts = new Counters();
  readonly #queue = new BroadcastQueue();
  readonly #awareness: Awareness;
  readonly #table: Members;
  readonly #membership: Membership;
  readonly #sender: PacketSender;
  readonly #exchange: Exchange;
  readonly #prober: Prober;
  readonly #rejoin: Rejoin;
  readonly #notices: RelocationNotices;
  readonly #memberChecks: MemberChecks;
  readonly #unknownSenders: UnknownSenders;
  readonly #periodicTasks: PeriodicTasks;
  /** The time of the latest input or command. */
  #nowMs = 0;
  #isStarted = false;
  /** Set until the next `handleDeadline`, so that one stall is handled only once. */
  #isStallNoted = false;

  /** Throws RangeError for options that other members would refuse. */
  constructor(options: SwimOptions, deps: SwimDeps) {
    const { rng, delegate, encryption, fault, isSignedRelocation } = deps;
    const settings = settingsOf(options);
    this.#settings = settings;
    this.lag = deps.lag;
    this.#table = deps.members ?? new MemberTable(rng);
    const currentEncryption = this.#encryptionOf(encryption, rng);
    this.#context = {
      settings,
      rng,
      delegate,
      timers: this.#timers,
      lag: this.lag,
      transmits: this.#transmits,
      streamActions: this.#streamActions,
      events: this.#events,
      counts: this.#counts,
      get encryption() {
        return currentEncryption();
      },
      known: this.#table,
      fault,
      bans: new Bans(),
      outdated: new OutdatedHosts(settings, this.#table),
      relocations: isSignedRelocation && new Relocations(isSignedRelocation),
    };
    this.#awareness = new Awareness(settings.awarenessMax);
    this.#membership = new Membership(this.#context, {
      table: this.#table,
      queue: this.#queue,
      awareness: this.#awareness,
      self: selfOf(settings),
      onChange: ({ member }) => {
        this.#table.changes.add(member.name);
        this.#rejoin.memberChanged(member);
      },
      onCheckNeeded: (now, check) => this.#memberChecks.ask(now, check),
      askSuspect: (now, peer, waitMs, onAnswer) =>
        this.#prober.contact(now, peer, waitMs, onAnswer, 'suspect'),
    });
    this.#sender = new PacketSender(this.#context, this.#queue, this.#table);
    this.#exchange = new Exchange(this.#context, this.#table, this.#membership, deps.onReached);
    const parts = {
      table: this.#table,
      membership: this.#membership,
      sender: this.#sender,
      exchange: this.#exchange,
      awareness: this.#awareness,
    };
    this.#notices = new RelocationNotices(this.#context, parts);
    this.#memberChecks = new MemberChecks(this.#context, this.#membership, this.#exchange);
    this.#unknownSenders = new UnknownSenders(this.#context, parts);
    this.#prober = new Prober(this.#context, {
      ...parts,
      onUnknownSender: (now, addr) => this.#unknownSenders.received(now, addr),
    });
    this.#periodicTasks = new PeriodicTasks(this.#context, { ...parts, prober: this.#prober });
    this.#rejoin = new Rejoin(this.#context, { ...parts, prober: this.#prober });
  }

  get self(): Member {
    return this.#table.memberOf(this.#membership.self);
  }

  get version(): number {
    return this.#table.changes.version;
  }

  changedSince(version: number | undefined): ReadonlySet<string> | undefined {
    return this.#table.changes.since(version);
  }

  get userPacketBytes(): number {
    return this.#sender.userBytes;
  }

  get enrolmentStreams(): EnrolmentStreams {
    return this.#exchange.streams.enrolment;
  }

  /** Alive or suspect, ourselves included. */
  get upCount(): number {
    return this.#table.upCount;
  }

  members(): readonly Member[] {
    return Array.from(this.#table.all(), (peer) => this.#table.memberOf(peer));
  }

  member(name: string): Member | undefined {
    const peer = this.#table.get(name);
    return peer && this.#table.memberOf(peer);
  }

  counters(): SwimCounters {
    return { counts: this.#counts.all, healthScore: this.#awareness.score };
  }

  /** Accepts any bytes. Unreadable input is counted as `drop:packet-…` or `drop:message-…`. */
  handleDatagram(now: number, bytes: Uint8Array, from: Address): void {
    this.#enter(now);
    // Port 0 can't be answered, and no correct host uses it.
    if (from.port === 0) return this.#counts.drop('source-port');
    const banned = this.#context.bans.at(from);
    if (banned !== undefined) return dropBanned(this.#context, now, banned);
    try {
      const open = this.#context.encryption?.packetOpener(now, from);
      const { parts, missingParts } = openPacket(bytes, this.#settings.label, open);
      if (missingParts > 0) this.#counts.add('drop:compound-truncated', missingParts);
      for (const part of parts) this.#handlePart(now, part, from);
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.#counts.drop(`packet-${error.reason}`);
    }
  }

  handleStreamOpen(now: number, id: number, from: Address, reachedAt?: string): void {
    this.#enter(now);
    const banned = this.#context.bans.atIp(from.ip);
    if (banned === undefined || this.#table.isAnyUpAt(from.ip)) {
      this.#exchange.streams.handleOpen(now, id, from, reachedAt);
      return;
    }
    if (this.enrolmentStreams.isServing) {
      // The machine may have been reinstalled, and may present a token.
      const onBanned = (later: number): void => dropBanned(this.#context, later, banned);
      this.#exchange.streams.handleOpen(now, id, from, reachedAt, onBanned);
      return;
    }
    dropBanned(this.#context, now, banned);
    this.#streamActions.push({ type: 'close', id });
  }

  handleStreamConnect(now: number, id: number): void {
    this.#enter(now);
    this.#exchange.streams.handleConnect(now, id);
  }

  handleStreamData(now: number, id: number, bytes: Uint8Array): void {
    this.#enter(now);
    this.#exchange.streams.handleData(now, id, bytes);
  }

  handleStreamEnd(now: number, id: number, error: string | undefined): void {
    this.#enter(now);
    this.#exchange.streams.handleEnd(now, id, error);
  }

  handleDeadline(now: number): void {
    this.#enter(now);
    this.#timers.runDue(now);
    this.#periodicTasks.gossipIfDue(now);
    this.#isStallNoted = false;
  }

  nextDeadline(): number {
    return this.#isStarted ? Math.min(this.#timers.nextMs(), this.#periodicTasks.nextGossipMs) : 0;
  }

  pollTransmit(): Transmit | undefined {
    let transmit = this.#transmits.take();
    while (transmit !== undefined && this.detour?.takesPacket(this.#nowMs, transmit) === true)
      transmit = this.#transmits.take();
    return transmit;
  }

  pollStream(): StreamAction | undefined {
    let action = this.#streamActions.take();
    while (action !== undefined && this.detour?.takesStream(this.#nowMs, action) === true)
      action = this.#streamActions.take();
    return action;
  }

  pollEvent(): SwimEvent | undefined {
    return this.#events.take();
  }

  /** Also returns to the cluster after a leave, with a higher incarnation. */
  join(now: number, addresses: readonly Address[]): void {
    this.#enter(now);
    if (this.#membership.hasLeft) this.#membership.announce(now);
    for (const addr of addresses) {
      this.#exchange.pushPull(now, addr, true, (_later, error) => {
        this.#events.push({ type: 'join-result', addr, error });
      });
    }
  }

  leave(now: number, reason: LeaveReason = 'leave'): void {
    this.#enter(now);
    if (this.#membership.hasLeft) return;
    // Done when the message was sent often enough, when there is no other member, or after the time-out.
    let isDone = false;
    const done = (): void => {
      if (!isDone) this.#events.push({ type: 'leave-done' });
      isDone = true;
    };
    const message = this.#membership.leave(now, reason, done);
    // A member that has left doesn't report failures.
    this.#prober.abandon();
    if (this.#table.upCount === 0) done();
    this.#timers.at(now + this.#settings.leaveTimeoutMs, done);
    if (reason === 'stop') this.#periodicTasks.tellStartingMembers(message);
    this.#periodicTasks.gossipLeave(now, reason, () => !isDone && this.#membership.hasLeft);
  }

  setSeeds(now: number, seeds: readonly Address[]): void {
    this.#enter(now);
    this.#rejoin.setSeeds(now, seeds);
  }

  setKnown(now: number, known: readonly Address[]): void {
    this.#enter(now);
    this.#rejoin.setKnown(now, known);
  }

  setBans(now: number, bans: readonly Banned[]): void {
    if (bans === this.#context.bans.list) return;
    this.#enter(now);
    this.#membership.ban(now, bans);
    for (const { name } of bans) this.#rejoin.forget(name);
  }

  /** Throws RangeError above 512 bytes, which other members would refuse. */
  setMeta(now: number, meta: Uint8Array): void {
    this.#enter(now);
    checkMeta(meta);
    this.#membership.setMeta(meta);
  }

  relocate(now: number, addr: Address, meta: Uint8Array): void {
    this.#enter(now);
    checkMeta(meta);
    const bytes = ipToBytes(addr.ip);
    if (bytes === undefined) throw new RangeError(`"${addr.ip}" is not an IP address`);
    const { incarnation } = this.#membership.self;
    this.#membership.relocate(now, addr, bytes, meta);
    if (!this.#membership.hasLeft) this.#notices.send(now, incarnation);
  }

  ping(now: number, name: string, waitMs: number, onAnswer: (now: number) => void): void {
    this.#enter(now);
    const peer = this.#table.get(name);
    if (peer !== undefined) this.#prober.ask(now, peer, waitMs, onAnswer);
  }

  sendUser(now: number, to: Address, ...messages: Uint8Array[]): void {
    this.#enter(now);
    this.#sender.sendUser(to, messages);
  }

  sendUserReliable(now: number, to: Address, bytes: Uint8Array): void {
    this.#enter(now);
    this.#exchange.sendUser(now, to, bytes);
  }

  get isCautious(): boolean {
    return this.lag.isCautious(this.#nowMs);
  }

  undecryptableSenders(): ReadonlyMap<string, number> {
    return this.#context.encryption?.undecryptableSenders ?? new Map();
  }

  outdatedHosts(now: number): ReadonlyMap<string, OutdatedHost> {
    return this.#context.outdated.list(now);
  }

  /** Encryption can be switched on while the member runs. Its counters appear only then. */
  #encryptionOf(deps: EncryptionDeps | undefined, rng: Rng): () => Encryption | undefined {
    const { label, maxMembers } = this.#settings;
    const shared = { counts: this.#counts, events: this.#events, table: this.#table };
    let encryption: Encryption | undefined;
    return () => {
      if (deps === undefined || deps.mode === 'off') return undefined;
      return (encryption ??= new Encryption(deps, { rng, label, maxMembers, ...shared }));
    };
  }

  #handlePart(now: number, part: Uint8Array, from: Address): void {
    let message: Message;
    try {
      message = decodeMessage(part);
    } catch (error) {
      // An unreadable part doesn't affect the others.
      if (!(error instanceof WireError)) throw error;
      this.#counts.drop(`message-${error.reason}`);
      return;
    }
    this.#counts.add(IN_KEY[part[0] as number] as string);
    this.#handleMessage(now, message, from);
  }

  #handleMessage(now: number, message: Message, from: Address): void {
    if (this.#context.outdated.refuses(now, message, from)) return this.#counts.drop('outdated');
    switch (message.type) {
      case 'ping':
        return this.#prober.handlePing(now, message, from);
      case 'indirectPing':
        return this.#prober.handleIndirectPing(now, message, from);
      case 'ack':
        return this.#prober.handleAck(now, message, from);
      case 'nack':
        return this.#prober.handleNack(message, from);
      case 'alive':
        return this.#membership.alive(now, message);
      case 'suspect':
        return this.#membership.suspect(now, message);
      case 'dead':
        return this.#membership.dead(now, message);
      case 'user': {
        // Copy, because the event outlives the caller's buffer.
        const bytes = message.bytes.slice();
        const node = this.#table.at(from)?.name;
        if (node === undefined) this.#unknownSenders.received(now, from);
        this.#events.push({ type: 'user', bytes, addr: from, node, reliable: false });
        return;
      }
      default:
        // An error message is valid only on a stream.
        this.#counts.drop('message-on-wrong-transport');
    }
  }

  /**
   * Runs before every call: starts the member, and detects that this host was stalled since the last call.
   */
  #enter(now: number): void {
    this.#nowMs = now;
    this.lag.members = this.#table.size;
    if (!this.#isStarted) {
      this.#isStarted = true;
      this.#membership.start(now);
      this.#periodicTasks.start(now);
      this.#rejoin.start(now);
      return;
    }
    this.#periodicTasks.skipQuietRounds(now);
    if (!this.#settings.lifeguard) return;
    this.lag.note(now, now - this.#timers.nextMs());
    // A deadline that is overdue by more than the probe time-out shows that this host was stalled.
    const lateMs = now - this.#settings.probeTimeoutMs;
    if (this.#periodicTasks.isGossipAfter(lateMs) && this.#timers.nextMs() >= lateMs) return;
    const stallMs = now - this.nextDeadline();
    if (stallMs <= this.#settings.probeTimeoutMs || this.#isStallNoted) return;
    this.#isStallNoted = true;
    this.#periodicTasks.recover(now, stallMs);
  }
}

/** Starts with incarnation 0; `announce` raises it to 1. */
function selfOf({ name, addr, meta, delegateVersion }: SwimSettings): OwnPeer {
  return {
    name,
    addr,
    addrBytes: ipToBytes(addr.ip) ?? new Uint8Array(0),
    meta,
    vsn: ownVersions(delegateVersion),
    incarnation: 0,
    state: 'alive',
    stateChangeMs: 0,
    suspicion: undefined,
    conflictAtMs: -Infinity,
    place: 0,
  };
}

/**
 * Asks a member directly, by push/pull, about gossip that may be forged. There are two cases: an incarnation
 * far from the known one (incarnation.ts), and a new address for a name that has just left. In the second
 * case both the old and the new address are asked. The response can be trusted, because the peer address of a
 * TCP connection is hard to forge.
 *
 * Forged messages can trigger these checks, so they are limited to 8 members at a time, each once in 5 s.
 */

const JITTER_MS = 500;
const AGAIN_MS = 5000;
const MAX_CHECKS = 8;

class MemberChecks {
  readonly #context: SwimContext;
  readonly #membership: Membership;
  readonly #exchange: Exchange;
  /** Names and addresses asked recently. */
  readonly #asked = new Set<string>();

  constructor(context: SwimContext, membership: Membership, exchange: Exchange) {
    this.#context = context;
    this.#membership = membership;
    this.#exchange = exchange;
  }

  /** Schedules a push/pull with this address, not before `waitMs`. */
  ask(now: number, { name, addr, waitMs = 0 }: MemberCheck): void {
    const key = `${addressKey(addr)} ${name}`;
    if (this.#asked.has(key) || this.#asked.size >= MAX_CHECKS) return;
    this.#asked.add(key);
    const { timers, rng, counts } = this.#context;
    timers.at(now + waitMs + rng.float() * JITTER_MS, (later) => {
      if (this.#membership.hasLeft) return;
      counts.add('doubt-merge');
      this.#exchange.pushPull(later, addr, false, () => undefined);
    });
    timers.at(now + waitMs + AGAIN_MS, () => this.#asked.delete(key));
  }
}
