import type { Address } from '../env.ts';
import { bytesToIp } from '../address.ts';
import type { Accusation, Ack, IndirectPing, Nack, Ping } from '../memberlist/messages.ts';
import type { Awareness } from './awareness.ts';
import type { SwimContext } from './context.ts';
import type { Exchange } from './exchange.ts';
import type { Members } from './member-table.ts';
import type { Membership } from './membership.ts';
import type { PacketSender } from './packet-sender.ts';
import { addressKey, isSameAddress, isUp } from './peer.ts';
import type { Peer } from './peer.ts';
import type { Timer } from './timer-heap.ts';
import { MIN_PROTOCOL, maxProtocol } from './versions.ts';

/**
 * The failure detector. It probes one node per interval in a shuffled round: a ping, then after the probe time-out
 * pings through relays and one over TCP. No answer by the end of the interval, which the health score extends, starts
 * a suspicion. This file also answers the pings of others.
 */
interface Probe {
  readonly peer: Peer;
  /** At the start of the probe. A newer incarnation announced since then was not probed. */
  readonly incarnation: number;
  /** The indirect pings and the TCP ping use the same number. */
  readonly seqNo: number;
  readonly sentMs: number;
  readonly endMs: number;
  readonly timers: Timer[];
  /** Relays were asked, so the answer may be theirs and gives no round-trip time. */
  isIndirect: boolean;
  /** Acknowledged over TCP only: the peer is alive, but UDP to it is broken. */
  tcpAcked: boolean;
  expectedNacks: number;
  /** Relays that sent a nack. A set, so that a duplicated packet doesn't count for another relay. */
  readonly nacks: Set<string>;
}

/** An indirect ping that we send for another member. */
interface Relay {
  readonly asker: Address;
  readonly askerPeer: Peer | undefined;
  /** The asker's number, for the answer. Our own ping has a different one. */
  readonly seqNo: number;
}

/**
 * A relay sends its nack after this share of the probe time-out. memberlist sends it at the end of the time-out, so it always arrives too late, and
 * every host that probes a dead one lowers its own health.
 */
const NACK_SHARE = 0.8;

/** A member to ping, and the incarnation that was declared dead. */
export type Contact = Pick<Accusation, 'incarnation'> & { readonly name: string; readonly addr: Address };

export interface ProberParts {
  readonly table: Members;
  readonly membership: Membership;
  readonly sender: PacketSender;
  readonly exchange: Exchange;
  readonly awareness: Awareness;
  /** Called when a node pings us that is unknown or considered dead. */
  readonly onUnknownSender: (now: number, addr: Address) => void;
}

/** Indirect pings in progress for others; each lasts one probe time-out. */
const MAX_RELAYS = 1024;

export class Prober {
  readonly #context: SwimContext;
  readonly #table: Members;
  readonly #membership: Membership;
  readonly #sender: PacketSender;
  readonly #exchange: Exchange;
  readonly #awareness: Awareness;
  readonly #onUnknownSender: (now: number, addr: Address) => void;
  #seqNo: number;
  #probe: Probe | undefined;
  readonly #relays = new Map<number, Relay>();
  /** Pings outside the rounds, with their callbacks. */
  readonly #contacts = new Map<number, (now: number) => void>();

  constructor(
    context: SwimContext,
    { table, membership, sender, exchange, awareness, onUnknownSender }: ProberParts,
  ) {
    this.#context = context;
    this.#table = table;
    this.#membership = membership;
    this.#sender = sender;
    this.#exchange = exchange;
    this.#awareness = awareness;
    this.#onUnknownSender = onUnknownSender;
    // Start at a random number, so that answers are hard to forge.
    this.#seqNo = context.rng.u32();
  }

  /** Called once per probe interval. */
  tick(now: number): void {
    if (this.#probe !== undefined || this.#membership.hasLeft) return;
    const target = this.#nextTarget(now);
    if (target !== undefined) this.#start(now, target);
  }

  /** Drops the current probe: after a stall of this host, a missed answer says nothing about the target. */
  abandon(): void {
    if (this.#probe !== undefined) this.#finish(this.#probe);
  }

  /** Pings a member considered dead, and tells it so: a live one refutes at once. Late answers are dropped. */
  contact(
    now: number,
    { name, addr, incarnation }: Contact,
    waitMs: number,
    onAnswer: (now: number) => void,
  ): void {
    const seqNo = this.#expect(now, waitMs, onAnswer);
    const dead = { type: 'dead', node: name, from: this.#membership.self.name, incarnation } as const;
    // The accusation comes first, so that the answer can contain the refutation.
    this.#sender.sendPlain(addr, [dead, { type: 'ping', ...this.#ping(name, seqNo) }], undefined);
  }

  /** A ping outside the rounds, which changes no state. Late answers are dropped. */
  ask(now: number, peer: Peer, waitMs: number, onAnswer: (now: number) => void): void {
    const seqNo = this.#expect(now, waitMs, onAnswer);
    this.#sender.send(now, peer.addr, { type: 'ping', ...this.#ping(peer.name, seqNo) }, peer);
  }

  #expect(now: number, waitMs: number, onAnswer: (now: number) => void): number {
    const seqNo = this.#nextSeqNo();
    this.#contacts.set(seqNo, onAnswer);
    this.#context.timers.at(now + waitMs, () => this.#contacts.delete(seqNo));
    return seqNo;
  }

  handlePing(now: number, ping: Ping, from: Address): void {
    // Meant for the previous user of this address. An answer would keep a dead name alive.
    if (ping.node !== this.#membership.self.name) {
      this.#context.counts.drop('ping-for-other');
      return;
    }
    const source = ping.sourceNode === '' ? undefined : this.#table.get(ping.sourceNode);
    const ack = { type: 'ack', seqNo: ping.seqNo, payload: this.#ackPayload(now, source) } as const;
    const to = sourceAddress(ping, from);
    const isUnknown = source === undefined || !isUp(source);
    if (isUnknown && ping.sourceNode !== '') this.#onUnknownSender(now, to);
    if (source !== undefined && source !== this.#membership.self && this.#mustRefute(source)) {
      // It may not know of the accusation, and no other member will tell it soon.
      const type = isUp(source) ? 'suspect' : 'dead';
      this.#sender.sendPlain(to, [ack, { type, ...this.#accusation(source) }], undefined);
    } else {
      this.#sender.send(now, to, ack, source);
    }
  }

  handleIndirectPing(now: number, ask: IndirectPing, from: Address): void {
    const { self } = this.#membership;
    const ip = bytesToIp(ask.target ?? new Uint8Array(0));
    const isFull = this.#relays.size >= MAX_RELAYS || this.#context.fault?.('relay.busy') === true;
    if (ip === undefined || isFull) {
      this.#context.counts.drop(ip === undefined ? 'indirect-target' : 'indirect-busy');
      return;
    }
    const seqNo = this.#nextSeqNo();
    const relay: Relay = {
      asker: sourceAddress(ask, from),
      askerPeer: this.#table.get(ask.sourceNode),
      seqNo: ask.seqNo,
    };
    this.#relays.set(seqNo, relay);
    const { timers, settings } = this.#context;
    timers.at(now + settings.probeTimeoutMs * NACK_SHARE, (later) => {
      // An ack in time has deleted it. An ack after the nack is still forwarded, until the time-out.
      if (!ask.nack || !this.#relays.has(seqNo)) return;
      this.#sender.send(later, relay.asker, { type: 'nack', seqNo: relay.seqNo }, relay.askerPeer);
    });
    timers.at(now + settings.probeTimeoutMs, () => this.#relays.delete(seqNo));
    const to = { ip, port: ask.port === 0 ? self.addr.port : ask.port };
    this.#sender.send(now, to, { type: 'ping', ...this.#ping(ask.node, seqNo) }, this.#table.get(ask.node));
  }

  handleAck(now: number, { seqNo, payload }: Ack, from: Address): void {
    const relay = this.#relays.get(seqNo);
    if (relay !== undefined) {
      this.#relays.delete(seqNo);
      const ack = { type: 'ack', seqNo: relay.seqNo, payload: null } as const;
      this.#sender.send(now, relay.asker, ack, relay.askerPeer);
      return;
    }
    const contact = this.#contacts.get(seqNo);
    if (contact !== undefined) {
      this.#contacts.delete(seqNo);
      contact(now);
      return;
    }
    const probe = this.#probe;
    if (probe?.seqNo !== seqNo) {
      this.#context.counts.drop('ack-unexpected');
      return;
    }
    // Accept the ack from any address: relays answer from their own.
    const isDirect = isSameAddress(from, probe.peer.addr);
    if (isDirect && !probe.isIndirect) {
      this.#table.noteRoundTrip(probe.peer, now - probe.sentMs);
    }
    if (isDirect && payload !== null && payload.length > 0) {
      this.#context.events.push({ type: 'ack-payload', node: probe.peer.name, bytes: payload.slice() });
    }
    this.#awareness.apply(-1);
    this.#finish(probe);
  }

  handleNack({ seqNo }: Nack, from: Address): void {
    if (this.#probe?.seqNo === seqNo) this.#probe.nacks.add(addressKey(from));
    else this.#context.counts.drop('nack-unexpected');
  }

  /** nil for members that don't understand the payload. */
  #ackPayload(now: number, source: Peer | undefined): Uint8Array | null {
    const { settings, delegate } = this.#context;
    if (source === undefined || !settings.takesUserData(source.meta ?? new Uint8Array(0))) return null;
    const payload = delegate.ackPayload(now);
    return payload.length === 0 ? null : payload;
  }

  #nextTarget(now: number): Peer | undefined {
    const { gossipToTheDeadMs } = this.#context.settings;
    // Start at most one new round. If that finds no target either, there is none.
    let isSecondRound = false;
    for (;;) {
      const peer = this.#table.nextInRound();
      if (peer === undefined) {
        if (isSecondRound) return undefined;
        isSecondRound = true;
        const { self } = this.#membership;
        this.#table.startRound((old) => {
          return !isUp(old) && old !== self && now - old.stateChangeMs > gossipToTheDeadMs;
        });
      } else if (isUp(peer) && peer !== this.#membership.self) {
        return peer;
      }
    }
  }

  #start(now: number, peer: Peer): void {
    const { probeIntervalMs, probeTimeoutMs } = this.#context.settings;
    const endMs = now + this.#awareness.scaleMs(probeIntervalMs);
    const probe: Probe = {
      peer,
      incarnation: peer.incarnation,
      seqNo: this.#nextSeqNo(),
      sentMs: now,
      endMs,
      timers: [],
      isIndirect: false,
      tcpAcked: false,
      expectedNacks: 0,
      nacks: new Set(),
    };
    this.#probe = probe;
    const { timers } = this.#context;
    probe.timers.push(timers.at(now + probeTimeoutMs, (later) => this.#tryOtherWays(later, probe)));
    probe.timers.push(timers.at(endMs, (later) => this.#judge(later, probe)));
    const ping = { type: 'ping', ...this.#ping(peer.name, probe.seqNo) } as const;
    if (!this.#mustRefute(peer)) {
      this.#sender.send(now, peer.addr, ping, peer);
    } else {
      const suspect = this.#accusation(peer);
      this.#sender.sendPlain(peer.addr, [ping, { type: 'suspect', ...suspect }], peer);
    }
  }

  #tryOtherWays(now: number, probe: Probe): void {
    const { indirectChecks } = this.#context.settings;
    const { self } = this.#membership;
    const { peer, seqNo } = probe;
    probe.isIndirect = true;
    // Probe indirectly and over TCP at the same time, because the rest of the interval is short.
    const relays = this.#table.pick(indirectChecks, (other) => {
      return other !== self && other.name !== peer.name && other.state === 'alive';
    });
    for (const relay of relays) {
      const nack = maxProtocol(relay.vsn) >= MIN_PROTOCOL.nack;
      if (nack) probe.expectedNacks += 1;
      const ask = { ...this.#ping(peer.name, seqNo), nack, target: peer.addrBytes, port: peer.addr.port };
      this.#sender.send(now, relay.addr, { type: 'indirectPing', ...ask }, relay);
    }
    if (maxProtocol(peer.vsn) >= MIN_PROTOCOL.tcpPing) {
      this.#exchange.ping(now, peer.addr, this.#ping(peer.name, seqNo), probe.endMs, () => {
        probe.tcpAcked = true;
      });
    }
  }

  #judge(now: number, probe: Probe): void {
    this.#finish(probe);
    if (probe.tcpAcked) {
      // The peer is alive. Broken UDP is a problem for the operator, not a reason for a suspicion.
      this.#context.counts.add('udp-broken');
      this.#awareness.apply(-1);
      return;
    }
    // A nack proves that our own packets get through. Missing nacks lower our own health.
    this.#awareness.apply(probe.expectedNacks > 0 ? Math.max(0, probe.expectedNacks - probe.nacks.size) : 1);
    this.#context.counts.add('probe-failed');
    const { peer, incarnation } = probe;
    this.#membership.suspect(now, { ...this.#accusation(peer), incarnation });
  }

  /** Whether the node should be told of an accusation against it, so that it can refute (Lifeguard's buddy system). */
  #mustRefute({ state }: Peer): boolean {
    return state !== 'alive' && (this.#context.settings.lifeguard || state !== 'suspect');
  }

  #finish(probe: Probe): void {
    for (const timer of probe.timers) timer.cancel();
    this.#probe = undefined;
  }

  #accusation({ name, incarnation }: Peer): { node: string; from: string; incarnation: number } {
    return { node: name, from: this.#membership.self.name, incarnation };
  }

  #ping(node: string, seqNo: number): Ping {
    const { name, addr, addrBytes } = this.#membership.self;
    return { node, seqNo, sourceAddr: addrBytes, sourceNode: name, sourcePort: addr.port };
  }

  /** Probes and relayed pings share one counter, so that each ack belongs to exactly one of them. */
  #nextSeqNo(): number {
    this.#seqNo = (this.#seqNo + 1) >>> 0;
    return this.#seqNo;
  }
}

/** Where to send the answer: the address in the message, else the packet's source address. */
function sourceAddress({ sourceAddr, sourcePort }: Ping | IndirectPing, from: Address): Address {
  const ip = sourceAddr === null ? undefined : bytesToIp(sourceAddr);
  return ip === undefined || sourcePort === 0 ? from : { ip, port: sourcePort };
}
