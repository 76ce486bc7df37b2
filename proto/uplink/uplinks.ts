/**
 * Gossip with hosts behind a port-translating router (proto/stand-in.ts). Such a host keeps one TCP
 * connection, an uplink, to each reachable member. This file sends the packets and streams of membership
 * through the right one.
 *
 *   behind a router ⇄ reachable         the uplink between the two
 *   behind a router ⇄ behind another    an uplink to a reachable host, which forwards the message once
 *   in the same private network         no uplink; the transport uses the local address
 *
 * The source of a message is the host that has authenticated the connection
 * (proto/enrolment/uplink-channels.ts), never an address that the sender has written. link.ts limits the
 * queues, and streams.ts the number of streams.
 */
import type { Counters } from '../counters.ts';
import type { Address } from '../env.ts';
import { setNewest } from '../maps.ts';
import { isStandIn } from '../stand-in.ts';
import type { Detour, StreamAction, SwimNode, Transmit } from '../swim/interface.ts';
import { addressKey } from '../swim/peer.ts';
import { Link } from './link.ts';
import type { QueueTotal, Wire } from './link.ts';
import type { UplinkMessage } from './messages.ts';
import { CarriedStreams } from './streams.ts';
import type { StreamReceiver } from './streams.ts';

/** The hosts that the transport reaches at their local address, and that reach this host likewise. */
export interface PrivateNetwork {
  has(ip: string): boolean;
  /** Called with the source of each packet that arrives through an uplink. */
  noteOutside(ip: string): void;
}

export interface UplinksDeps {
  readonly swim: StreamReceiver & Pick<SwimNode, 'self' | 'handleDatagram'>;
  readonly counters: Counters;
  readonly privateNetwork?: PrivateNetwork | undefined;
  /** Called when `swim` may have output that its current poll misses. */
  readonly onWake: () => void;
}

/** The number of destinations for which the forwarding host is remembered. */
const FORWARDERS_MAX = 4_096;

export class Uplinks implements Detour {
  readonly #deps: UplinksDeps;
  readonly #streams: CarriedStreams;
  readonly #queued: QueueTotal = { bytes: 0 };
  /** By the address of the other end. */
  readonly #links = new Map<string, Link>();
  /** The link to use for another host behind a router, by that host's address. */
  readonly #forwarders = new Map<string, string>();

  constructor(deps: UplinksDeps) {
    this.#deps = deps;
    this.#streams = new CarriedStreams(deps.swim, deps.counters);
  }

  get usage(): { readonly links: number; readonly streams: number; readonly queuedBytes: number } {
    return { links: this.#links.size, streams: this.#streams.size, queuedBytes: this.#queued.bytes };
  }

  /** Replaces an earlier connection to the same address, which its host has given up. */
  add(now: number, wire: Wire): Link {
    this.#links.get(addressKey(wire.addr))?.wire.close(now, 'the host has connected again');
    const link = new Link(wire, this.#queued, this.#deps.counters);
    this.#links.set(addressKey(wire.addr), link);
    return link;
  }

  remove(now: number, link: Link, error: string): void {
    this.#links.delete(addressKey(link.wire.addr));
    link.dropQueue();
    this.#streams.failAll(now, link, error);
    this.#deps.onWake();
  }

  /** Call once a second. */
  tick(now: number): void {
    for (const link of this.#links.values()) link.tick(now);
  }

  /** Throws WireError. */
  handleMessage(now: number, link: Link, bytes: Uint8Array): void {
    const message = link.receive(bytes);
    if (message === undefined) return;
    const { peer } = message;
    if (peer !== undefined && isStandIn(link.wire.addr.ip)) return this.#forward(now, link, message, peer);
    if (message.type === 'no-route') return this.#avoid(now, link, message.peer);
    // The link on which a host's messages arrive also leads back to it.
    if (peer !== undefined) this.#setForwarder(peer, link);
    if (message.type !== 'packet') return this.#streams.handleMessage(now, link, message);
    const from = peer ?? link.wire.addr;
    this.#deps.privateNetwork?.noteOutside(from.ip);
    this.#deps.swim.handleDatagram(now, message.body, from);
  }

  takesPacket(now: number, { to, bytes }: Transmit): boolean {
    const route = this.#routeTo(to);
    if (route === 'direct') return false;
    if (route === undefined) this.#deps.counters.drop('uplink-missing');
    else route.link.send(now, { type: 'packet', peer: route.peer, body: bytes });
    return true;
  }

  takesStream(now: number, action: StreamAction): boolean {
    if (action.type !== 'dial') return this.#streams.perform(now, action);
    // An enrolment stream proves its sender itself. The uplink is one, and an address query must see the real
    // path.
    if (action.isEnrolment === true && !isStandIn(action.to.ip)) return false;
    const route = this.#routeTo(action.to);
    if (route === 'direct') return false;
    if (route !== undefined) this.#streams.dial(now, action.id, route.link, route.peer);
    else this.#deps.swim.handleStreamEnd(now, action.id, 'the host is behind a router, and is not connected');
    this.#deps.onWake();
    return true;
  }

  /** Without an uplink, streams to a reachable host still work, and carry this host's first announcement. */
  #routeTo(to: Address): { readonly link: Link; readonly peer: Address | undefined } | 'direct' | undefined {
    const { swim, privateNetwork } = this.#deps;
    if (privateNetwork?.has(to.ip) === true) return 'direct';
    const link = this.#links.size === 0 ? undefined : this.#links.get(addressKey(to));
    if (!isStandIn(to.ip)) return link === undefined ? 'direct' : { link, peer: undefined };
    if (link !== undefined) return { link, peer: undefined };
    if (!isStandIn(swim.self.addr.ip)) return undefined;
    const forwarder = this.#forwarderTo(to);
    return forwarder && { link: forwarder, peer: to };
  }

  /**
   * The link to a server that has failed stays open for some seconds, which is long enough for probes to
   * fail.
   */
  #forwarderTo(to: Address): Link | undefined {
    const last = this.#links.get(this.#forwarders.get(addressKey(to)) ?? '');
    if (last?.isQuiet === false) return last;
    const links = [...this.#links.values()];
    return links.find((link) => !link.isQuiet) ?? last ?? links[0];
  }

  /**
   * A host that relays no frames forwards gossip too, because hosts that cannot probe each other report false
   * deaths.
   */
  #forward(now: number, from: Link, message: Exclude<UplinkMessage, { type: 'ack' }>, to: Address): void {
    const { counters } = this.#deps;
    if (message.type === 'no-route') return counters.drop('uplink-out-of-turn');
    const onward = this.#links.get(addressKey(to));
    if (onward !== undefined && onward !== from)
      return onward.send(now, { ...message, peer: from.wire.addr });
    counters.drop('uplink-no-route');
    from.send(now, { type: 'no-route', peer: to });
  }

  /** Tries the reachable hosts in turn. */
  #avoid(now: number, link: Link, peer: Address): void {
    const links = [...this.#links.values()];
    this.#setForwarder(peer, links[(links.indexOf(link) + 1) % links.length]!);
    this.#streams.failAll(now, link, 'no reachable host forwards to this host', peer);
  }

  #setForwarder(peer: Address, { wire }: Link): void {
    setNewest(this.#forwarders, addressKey(peer), addressKey(wire.addr), FORWARDERS_MAX);
  }
}
