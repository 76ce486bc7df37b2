/**
 * HEADS messages announce how far recently changed logs extend, so that a receiver notices if the last update
 * was lost.
 *
 * Where updates are sent directly, receivers acknowledge them with HEADS. A peer that hasn't acknowledged
 * gets the last update again, five times in the first second, and then HEADS once a second for 10 s. Where
 * updates spread by epidemic, all hosts send HEADS to a few others. A peer that is new to the cluster or to a
 * scope gets HEADS of our own logs, because it may have missed earlier updates. Above 32 peers, repetitions
 * are fewer, and the pauses between HEADS grow.
 *
 * At 10 % packet loss, other hosts therefore follow a moved MAC within 0.35 s, and within 0.55 s in the worst
 * of 200 simulated clusters. A forged acknowledgement only prevents these repetitions, not the repair through
 * digests.
 */
import type { Update } from '../wire/messages.ts';
import { packHeads } from '../wire/messages.ts';
import type { Outbox } from '../sending/outbox.ts';
import { URGENCY } from '../sending/outbox.ts';
import type { OwnerLog } from '../log/owner-log.ts';
import type { Targets } from '../sending/targets.ts';

/**
 * The times after a change at which it is repeated, so that other hosts follow a moved MAC within a second
 * despite losses.
 */
const SOON_MS = [80, 180, 320, 500, 740] as const;
/** The acknowledgements of many peers take longer. */
const SOON_MEDIUM_MS = [400, 740] as const;
/** Updates of a burst are acknowledged together. */
const ACK_MS = 10;
const INTERVAL_MS = 1_000;
const FOR_MS = 10_000;
const FANOUT = 3;
const ANNOUNCE_MS = 20;
/** Number of changed logs to announce. They fit one packet unless names are long. */
const SAMPLE = 24;
const CHANGED_MAX = 4_096;

/** A log that changed at `sinceMs` and is announced next at `atMs`. */
interface Changed {
  readonly sinceMs: number;
  readonly isOwn: boolean;
  atMs: number;
  /** The last update, if it was our own and sent directly. */
  readonly update: Update | undefined;
  /** Peers that acknowledged the whole log. */
  readonly acknowledged: Set<string>;
}

export class Heads {
  readonly #targets: Targets;
  readonly #outbox: Outbox;
  /** Largest message sent over UDP. */
  readonly #packetBytes: number;
  readonly #changed = new Map<OwnerLog, Changed>();
  readonly #announcements = new Map<string, Set<OwnerLog>>();
  /** Logs to acknowledge to their owners. */
  readonly #acks = new Set<OwnerLog>();
  #nextMs = Infinity;
  #ackMs = Infinity;
  #receivedMs = -Infinity;
  #announceMs = Infinity;

  constructor(targets: Targets, outbox: Outbox, packetBytes: number) {
    this.#targets = targets;
    this.#outbox = outbox;
    this.#packetBytes = packetBytes;
  }

  /**
   * Schedules announcements for a log that has new records. That is our own log, or another host's where
   * updates spread by epidemic. `update` is given if it was sent directly to all peers.
   */
  changed(now: number, log: OwnerLog, isOwn: boolean, update?: Update): void {
    const known = this.#changed.get(log);
    if (this.#changed.size >= CHANGED_MAX && known === undefined) return;
    const dueMs = this.#dueMs(now, log, now, isOwn);
    // A new direct update itself reveals a missing earlier one, so the reminder for the earlier one can wait.
    const atMs = update === undefined ? Math.min(dueMs, known?.atMs ?? Infinity) : dueMs;
    this.#changed.set(log, { sinceMs: now, isOwn, atMs, update, acknowledged: new Set() });
    this.#nextMs = Math.min(this.#nextMs, atMs);
  }

  /** The owner itself sent part of its log and expects an acknowledgement. */
  received(now: number, log: OwnerLog): void {
    if (this.#acks.size >= CHANGED_MAX) return;
    this.#acks.add(log);
    this.#ackMs = Math.min(this.#ackMs, now + ACK_MS);
    // A single update needs no timer.
    if (now >= this.#receivedMs + ACK_MS) this.#acknowledge();
    this.#receivedMs = now;
  }

  /** A peer announces how much it has of our log. */
  acknowledged(peer: string, log: OwnerLog, head: number): void {
    if (head >= log.signedEnd) this.#changed.get(log)?.acknowledged.add(peer);
  }

  announceTo(now: number, peer: string, log: OwnerLog | undefined): void {
    if (log === undefined || log.have === 0) return;
    this.#announcements.getOrInsertComputed(peer, () => new Set()).add(log);
    this.#announceMs = Math.min(this.#announceMs, now + ANNOUNCE_MS);
  }

  handleDeadline(now: number): void {
    if (now >= this.#announceMs) {
      this.#announceMs = Infinity;
      for (const [peer, logs] of this.#announcements) this.#sendHeads([peer], [...logs]);
      this.#announcements.clear();
    }
    if (now >= this.#ackMs) this.#acknowledge();
    if (now < this.#nextMs) return;
    for (const [scope, due] of this.#takeDue(now)) {
      const peers = this.#targets.peers(scope);
      const isDirect = this.#targets.isDirect(scope);
      const isMedium = this.#targets.isMedium(scope);
      const direct = [...due].filter(([, { update }]) => isDirect || (isMedium && update !== undefined));
      this.#remind(now, peers, new Map(direct));
      for (const [log] of direct) due.delete(log);
      // Many hosts announce the same logs, so one packet with some of them is enough.
      if (due.size > 0)
        this.#sendHeads(this.#targets.sample(peers, FANOUT), this.#targets.sample([...due.keys()], SAMPLE));
    }
  }

  /** Due logs by scope. Schedules their next announcement, or drops them after the last. */
  #takeDue(now: number): Map<number, Map<OwnerLog, Changed>> {
    const due = new Map<number, Map<OwnerLog, Changed>>();
    this.#nextMs = Infinity;
    for (const [log, changed] of this.#changed) {
      if (changed.atMs <= now) {
        due.getOrInsertComputed(log.scope, () => new Map()).set(log, changed);
        changed.atMs = this.#dueMs(now, log, changed.sinceMs, changed.isOwn);
        if (changed.atMs >= changed.sinceMs + FOR_MS + INTERVAL_MS) this.#changed.delete(log);
      }
      if (this.#changed.has(log)) this.#nextMs = Math.min(this.#nextMs, changed.atMs);
    }
    return due;
  }

  #dueMs(now: number, { scope }: OwnerLog, sinceMs: number, isOwn: boolean): number {
    const patienceMs = this.#targets.patienceMs(now);
    if (patienceMs > 0) return nextTurn(now + patienceMs + (now - sinceMs));
    const soon = (this.#targets.isMedium(scope) ? SOON_MEDIUM_MS : SOON_MS).find((ms) => sinceMs + ms > now);
    if (isOwn && soon !== undefined) return sinceMs + soon;
    return nextTurn(this.#targets.isDirect(scope) ? now : now + (isOwn ? 1 : 2) * (now - sinceMs));
  }

  nextDeadline(): number {
    return Math.min(this.#nextMs, this.#announceMs, this.#ackMs);
  }

  /** Reminds peers that haven't acknowledged: with the update itself at first, later only with HEADS. */
  #remind(now: number, direct: readonly string[], due: ReadonlyMap<OwnerLog, Changed>): void {
    const headsFor = new Map<string, OwnerLog[]>();
    for (const [log, { sinceMs, update, acknowledged }] of due) {
      const waiting = direct.filter((peer) => !acknowledged.has(peer));
      if (waiting.length === 0) continue;
      const bytes = update && now - sinceMs < INTERVAL_MS ? this.#targets.encodeDirect(update) : undefined;
      for (const peer of waiting) {
        if (bytes !== undefined) this.#outbox.send(URGENCY.own, peer, bytes, false);
        else headsFor.getOrInsertComputed(peer, () => []).push(log);
      }
    }
    for (const [peer, behind] of headsFor) this.#sendHeads([peer], behind);
  }

  #acknowledge(): void {
    this.#ackMs = Infinity;
    const byOwner = new Map<string, OwnerLog[]>();
    for (const log of this.#acks) byOwner.getOrInsertComputed(log.owner, () => []).push(log);
    this.#acks.clear();
    for (const [owner, logs] of byOwner) this.#sendHeads([owner], logs);
  }

  #sendHeads(peers: readonly string[], logs: readonly OwnerLog[]): void {
    const heads = logs.map(({ scope, owner, epoch, signedEnd }) => ({
      scope,
      owner,
      epoch,
      head: signedEnd,
    }));
    for (const bytes of packHeads(heads, this.#packetBytes)) {
      for (const peer of peers) this.#outbox.send(URGENCY.control, peer, bytes, false);
    }
  }
}

/** All logs of a host are due at the same times, so that one packet can announce many. */
const nextTurn = (now: number): number => (Math.floor(now / INTERVAL_MS) + 1) * INTERVAL_MS;
