import { PAUSE_MS } from '../lag.ts';
import type { Message } from '../memberlist/messages.ts';
import type { Awareness } from './awareness.ts';
import type { SwimContext } from './context.ts';
import type { Exchange } from './exchange.ts';
import type { LeaveReason } from './interface.ts';
import type { Members } from './member-table.ts';
import type { Membership } from './membership.ts';
import { CAPABILITY, hasCapability } from './meta.ts';
import type { PacketSender } from './packet-sender.ts';
import { isUp } from './peer.ts';
import type { Prober } from './prober.ts';
import { pushPullScale, suspicionMinMs } from './timing.ts';

/**
 * The periodic tasks of a member: probes, gossip and push/pulls. Also the recovery after this host was
 * stalled.
 */
const LEAVE_GOSSIP_MS = 50;
/** A stop is usually part of a restart, and encrypted traffic pauses from its first message on. */
const STOP_GOSSIP_MS = 5;

export interface PeriodicTaskParts {
  readonly table: Members;
  readonly membership: Membership;
  readonly sender: PacketSender;
  readonly exchange: Exchange;
  readonly prober: Prober;
  readonly awareness: Awareness;
}

export class PeriodicTasks {
  readonly #context: SwimContext;
  readonly #parts: PeriodicTaskParts;
  #nextGossipMs = 0;

  constructor(context: SwimContext, parts: PeriodicTaskParts) {
    this.#context = context;
    this.#parts = parts;
  }

  start(now: number): void {
    const { gossipIntervalMs, probeIntervalMs, pushPullIntervalMs } = this.#context.settings;
    const { table, prober } = this.#parts;
    this.#repeat(
      now,
      (at) => this.#context.lag.waitMs(at, 'probeInterval', probeIntervalMs),
      (later) => prober.tick(later),
    );
    this.#nextGossipMs = now + this.#context.rng.float() * gossipIntervalMs;
    this.#repeat(
      now,
      // Push/pulls of large clusters are larger, so they are rarer.
      () => pushPullIntervalMs * pushPullScale(table.size),
      (later) => this.#pushPull(later),
    );
  }

  /** When gossip is due; Infinity while there is nothing to send, so that an idle host sleeps. */
  get nextGossipMs(): number {
    return this.#parts.sender.isQuiet ? Infinity : this.#nextGossipMs;
  }

  /** Skips past rounds in which there was nothing to send. Call before handling any input. */
  skipQuietRounds(now: number): void {
    if (now >= this.#nextGossipMs && this.#parts.sender.isQuiet) this.#advanceGossip(now);
  }

  /**
   * Whether the next gossip round is at `ms` or later. Unlike `nextGossipMs`, this includes rounds with
   * nothing to send.
   */
  isGossipAfter(ms: number): boolean {
    return this.#nextGossipMs >= ms;
  }

  gossipIfDue(now: number): void {
    if (now < this.#nextGossipMs) return;
    this.#advanceGossip(now);
    this.#gossip(now);
  }

  /** Gossips our leave message at a faster pace, as long as `isWanted`. */
  gossipLeave(now: number, reason: LeaveReason, isWanted: () => boolean): void {
    const repeat = (later: number): void => {
      if (!isWanted()) return;
      this.#gossip(later);
      this.#context.timers.at(later + (reason === 'stop' ? STOP_GOSSIP_MS : LEAVE_GOSSIP_MS), repeat);
    };
    repeat(now);
  }

  /** Gossip can miss a member. One that is starting must not end its standby while this host restarts. */
  tellStartingMembers(stop: Message): void {
    const { table, membership, sender } = this.#parts;
    for (const peer of table.all()) {
      const isStarting = peer.meta !== null && hasCapability({ meta: peer.meta }, CAPABILITY.starting);
      if (peer !== membership.self && isUp(peer) && isStarting) sender.sendPlain(peer.addr, [stop], peer);
    }
  }

  /**
   * Handles a stall of this host, such as a paused virtual machine. After a long one, the others may have
   * declared it dead and stopped sending to it, so it starts a push/pull at once.
   */
  recover(now: number, stallMs: number): void {
    const { table, membership, prober, awareness } = this.#parts;
    const { suspicionMult, probeIntervalMs } = this.#context.settings;
    this.#context.counts.add('stall');
    awareness.apply(1);
    if (stallMs > PAUSE_MS) prober.abandon();
    membership.postponeSuspicions(now, stallMs);
    if (stallMs > suspicionMinMs(suspicionMult, table.size, probeIntervalMs)) this.#pushPull(now);
  }

  /**
   * Starts at a random time in the interval, so that hosts that started together don't act simultaneously.
   */
  #repeat(now: number, intervalMs: (now: number) => number, run: (now: number) => void): void {
    const next = (later: number): void => {
      this.#context.timers.at(later + intervalMs(later), next);
      run(later);
    };
    this.#context.timers.at(now + this.#context.rng.float() * intervalMs(now), next);
  }

  /** Advances to the first round after now, keeping the phase. */
  #advanceGossip(now: number): void {
    const { gossipIntervalMs } = this.#context.settings;
    const rounds = Math.floor((now - this.#nextGossipMs) / gossipIntervalMs) + 1;
    this.#nextGossipMs += rounds * gossipIntervalMs;
  }

  #gossip(now: number): void {
    const { table, membership, sender } = this.#parts;
    const { gossipNodes, gossipToTheDeadMs } = this.#context.settings;
    const targets = table.pick(gossipNodes, (peer) => {
      if (peer === membership.self) return false;
      // A member that was declared dead recently may only have been unreachable. Gossip lets it refute the
      // accusation.
      return isUp(peer) || (peer.state === 'dead' && now - peer.stateChangeMs <= gossipToTheDeadMs);
    });
    for (const peer of targets) sender.gossip(now, peer);
  }

  #pushPull(now: number): void {
    const { table, membership, exchange } = this.#parts;
    if (membership.hasLeft) return;
    const [peer] = table.pick(1, (other) => other.state === 'alive' && other !== membership.self);
    // Ignore failures: the failure detector handles them, and the next round follows.
    if (peer !== undefined) exchange.pushPull(now, peer.addr, false, () => undefined);
  }
}
