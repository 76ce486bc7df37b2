import type { Address } from '../env.ts';
import { bytesToIp } from '../address.ts';
import { setNewest } from '../maps.ts';
import type { Accusation, Ack, IndirectPing, Nack, Ping } from '../memberlist/messages.ts';
import type { Awareness } from './awareness.ts';
import type { SwimContext } from './context.ts';
import type { Exchange, TcpPingState } from './exchange.ts';
import type { Members } from './member-table.ts';
import type { Membership } from './membership.ts';
import type { PacketSender } from './packet-sender.ts';
import { addressKey, isSameAddress, isUp } from './peer.ts';
import type { Peer } from './peer.ts';
import { startGraceMs } from './suspicions.ts';
import type { Timer } from './timer-heap.ts';
import { MIN_PROTOCOL, maxProtocol } from './versions.ts';

/**
 * The failure detector. It probes one node per interval, in random order. A probe starts with a direct ping.
 * After the probe time-out it asks other members, the intermediaries, to ping the node, and also pings it
 * over TCP. Without an ack by the end of the interval, which the health score extends, the node becomes a
 * suspect. A late host waits longer at each step (lag.ts). This file also answers the pings of others.
 */
interface Probe {
  readonly peer: Peer;
  /** The incarnation at the start of the probe. A failed probe must not accuse a newer one. */
  readonly incarnation: number;
  /** The indirect pings and the TCP ping use the same number. */
  readonly seqNo: number;
  readonly sentMs: number;
  readonly endMs: number;
  readonly timers: Timer[];
  /** Intermediaries were asked, so an ack no longer measures the direct round-trip time. */
  isIndirect: boolean;
  /** If only the TCP ping is acknowledged, the peer is alive, but UDP to it is broken. */
  tcp?: TcpPingState;
  expectedNacks: number;
  /** The intermediaries that sent a nack. This is a set, so that a duplicated packet counts only once. */
  readonly nacks: Set<string>;
}

/** A ping that this node sends as an intermediary for another member. */
interface IndirectProbe {
  readonly asker: Address;
  readonly askerPeer: Peer | undefined;
  /**
   * The sequence number of the request, which the ack or nack must repeat. Our own ping has a different one.
   */
  readonly seqNo: number;
}

/**
 * An intermediary sends its nack after this share of the probe time-out. memberlist waits for the whole
 * time-out, so its nacks arrive too late, and every host that probes a dead one considers itself unhealthy.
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

/** Limits the pings in progress for other members. Each lasts one probe time-out. */
const MAX_INDIRECT_PROBES = 1024;
/** An ack for one of this many latest probes still measures the delay. */
const TIMED_PROBES = 16;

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
  readonly #indirectProbes = new Map<number, IndirectProbe>();
  /** The callbacks of pings that are not part of a probe, by sequence number. */
  readonly #contacts = new Map<number, (now: number) => void>();
  /** The latest probes without a direct ack, by sequence number. */
  readonly #unanswered = new Map<number, Probe>();
  #lastAck = { name: '', delayMs: 0 };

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

  /** Drops the current probe: after a pause of this host, a missed answer says nothing about the target. */
  abandon(): void {
    if (this.#probe !== undefined) this.#finish(this.#probe);
  }

  /**
   * Pings a dead or suspected member, and sends it the accusation, so that it refutes at once if it is alive.
   * An ack after `waitMs` is ignored.
   */
  contact(
    now: number,
    { name, addr, incarnation }: Contact,
    waitMs: number,
    onAnswer: (now: number) => void,
    type: 'dead' | 'suspect' = 'dead',
  ): void {
    const seqNo = this.#expect(now, waitMs, onAnswer);
    const accusation = { type, node: name, from: this.#membership.self.name, incarnation } as const;
    // The accusation comes first, so that the answer can contain the refutation.
    this.#sender.sendPlain(addr, [accusation, { type: 'ping', ...this.#ping(name, seqNo) }], undefined);
  }

  /** Pings a member without affecting its state. An ack after `waitMs` is ignored. */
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
      // The sender may not know that it is accused, and gossip may take long to tell it.
      const type = isUp(source) ? 'suspect' : 'dead';
      this.#sender.sendPlain(to, [ack, { type, ...this.#accusation(source) }], undefined);
    } else {
      this.#sender.send(now, to, ack, source);
    }
  }

  handleIndirectPing(now: number, ask: IndirectPing, from: Address): void {
    const { self } = this.#membership;
    const ip = bytesToIp(ask.target ?? new Uint8Array(0));
    const isFull =
      this.#indirectProbes.size >= MAX_INDIRECT_PROBES || this.#context.fault?.('indirect.busy') === true;
    if (ip === undefined || isFull) {
      this.#context.counts.drop(ip === undefined ? 'indirect-target' : 'indirect-busy');
      return;
    }
    const seqNo = this.#nextSeqNo();
    const indirect: IndirectProbe = {
      asker: sourceAddress(ask, from),
      askerPeer: this.#table.get(ask.sourceNode),
      seqNo: ask.seqNo,
    };
    this.#indirectProbes.set(seqNo, indirect);
    const { settings } = this.#context;
    this.#afterRoundTrip(now + settings.probeTimeoutMs * NACK_SHARE, (later) => {
      // A timely ack has deleted the entry. An ack that follows the nack is still forwarded until the
      // time-out.
      if (!ask.nack || !this.#indirectProbes.has(seqNo)) return;
      this.#sender.send(later, indirect.asker, { type: 'nack', seqNo: indirect.seqNo }, indirect.askerPeer);
    });
    this.#afterRoundTrip(now + settings.probeTimeoutMs, () => this.#indirectProbes.delete(seqNo));
    const to = { ip, port: ask.port === 0 ? self.addr.port : ask.port };
    this.#sender.send(now, to, { type: 'ping', ...this.#ping(ask.node, seqNo) }, this.#table.get(ask.node));
  }

  handleAck(now: number, { seqNo, payload }: Ack, from: Address): void {
    const indirect = this.#indirectProbes.get(seqNo);
    if (indirect !== undefined) {
      this.#indirectProbes.delete(seqNo);
      const ack = { type: 'ack', seqNo: indirect.seqNo, payload: null } as const;
      this.#sender.send(now, indirect.asker, ack, indirect.askerPeer);
      return;
    }
    const contact = this.#contacts.get(seqNo);
    if (contact !== undefined) {
      this.#contacts.delete(seqNo);
      contact(now);
      return;
    }
    this.#noteDelay(now, seqNo, from);
    const probe = this.#probe;
    if (probe?.seqNo !== seqNo) {
      this.#context.counts.drop('ack-unexpected');
      return;
    }
    // Accept the ack from any address, because an intermediary forwards it from its own.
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

  /**
   * Timers can be punctual while datagrams queue in the socket. Overdue acks of two peers in a row show that,
   * whereas one may be the fault of its sender.
   */
  #noteDelay(now: number, seqNo: number, from: Address): void {
    const { lag, settings } = this.#context;
    const probe = this.#unanswered.get(seqNo);
    if (probe === undefined || !isSameAddress(from, probe.peer.addr) || !settings.lifeguard) return;
    this.#unanswered.delete(seqNo);
    const delayMs = now - probe.sentMs - settings.probeTimeoutMs;
    const { name } = probe.peer;
    if (name !== this.#lastAck.name) lag.note(now, Math.min(delayMs, this.#lastAck.delayMs));
    this.#lastAck = { name, delayMs };
  }

  /** Runs a time-out at `atMs`, or later on a late host. The timers are added to `started`. */
  #afterRoundTrip(atMs: number, run: (now: number) => void, started: Timer[] = []): void {
    const { timers, lag } = this.#context;
    started.push(timers.at(atMs, (now) => started.push(timers.at(now + lag.waitMs(now, 'ack'), run))));
  }

  /** Returns null for members that don't understand the payload. */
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
        const graceMs = peer.state === 'alive' ? startGraceMs(peer, this.#table.size) : 0;
        if (graceMs === 0 || now - peer.stateChangeMs >= graceMs) return peer;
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
      expectedNacks: 0,
      nacks: new Set(),
    };
    this.#probe = probe;
    setNewest(this.#unanswered, probe.seqNo, probe, TIMED_PROBES);
    this.#afterRoundTrip(now + probeTimeoutMs, (later) => this.#tryOtherWays(later, probe), probe.timers);
    const ping = { type: 'ping', ...this.#ping(peer.name, probe.seqNo) } as const;
    if (!this.#mustRefute(peer)) {
      this.#sender.send(now, peer.addr, ping, peer);
    } else {
      const suspect = this.#accusation(peer);
      this.#sender.sendPlain(peer.addr, [ping, { type: 'suspect', ...suspect }], peer);
    }
  }

  #tryOtherWays(now: number, probe: Probe): void {
    const { lag, timers, settings } = this.#context;
    const { self } = this.#membership;
    const { peer, seqNo } = probe;
    const [lagMs, isRepeated] = [lag.ms(now), probe.isIndirect];
    const waitMs = lag.waitMs(now, 'indirectAck', settings.probeTimeoutMs);
    const endMs = lagMs === 0 ? probe.endMs : Math.max(probe.endMs, now + waitMs);
    const onEnd = (later: number): void => {
      // If this host has become later meanwhile, the ack may be unread or lost.
      if (lag.ms(later) > lagMs && !isRepeated && probe.tcp !== 'acked') this.#tryOtherWays(later, probe);
      else this.#judge(later, probe);
    };
    probe.timers.push(timers.at(endMs, onEnd));
    probe.isIndirect = true;
    probe.expectedNacks = 0;
    // Probe indirectly and over TCP at the same time, because the rest of the interval is short.
    const intermediaries = this.#table.pick(settings.indirectChecks, (other) => {
      return other !== self && other.name !== peer.name && other.state === 'alive';
    });
    for (const via of intermediaries) {
      const nack = maxProtocol(via.vsn) >= MIN_PROTOCOL.nack;
      if (nack) probe.expectedNacks += 1;
      const ask = { ...this.#ping(peer.name, seqNo), nack, target: peer.addrBytes, port: peer.addr.port };
      this.#sender.send(now, via.addr, { type: 'indirectPing', ...ask }, via);
    }
    if (maxProtocol(peer.vsn) >= MIN_PROTOCOL.tcpPing) {
      this.#exchange.ping(now, peer.addr, this.#ping(peer.name, seqNo), endMs, (state) => {
        probe.tcp = state;
      });
    }
  }

  #judge(now: number, probe: Probe): void {
    this.#finish(probe);
    if (probe.tcp === 'acked') {
      // The peer is alive. Broken UDP is a problem for the operator, not a reason for a suspicion.
      this.#context.counts.add('udp-broken');
      this.#awareness.apply(-1);
      return;
    }
    // A nack proves that our own packets get through. Each missing nack suggests that the fault is on this
    // host.
    this.#awareness.apply(probe.expectedNacks > 0 ? Math.max(0, probe.expectedNacks - probe.nacks.size) : 1);
    this.#context.counts.add('probe-failed');
    const { peer, incarnation } = probe;
    const accuse = (later: number): void =>
      this.#membership.suspect(later, { ...this.#accusation(peer), incarnation });
    const waitMs = this.#context.lag.lastPingMs(now, probe.tcp === 'connected');
    if (waitMs === 0) return accuse(now);
    const timer = this.#context.timers.at(now + waitMs, accuse);
    this.ask(now, peer, waitMs, () => timer.cancel());
  }

  /**
   * Whether the node should be told of an accusation against it, so that it can refute (Lifeguard's buddy
   * system).
   */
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

  /** All pings share one counter, so that each ack belongs to exactly one of them. */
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
