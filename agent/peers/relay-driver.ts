import type { Address } from '../../proto/env.ts';
import { relayIdOf } from '../../proto/relay/id.ts';
import { wrapForRelay } from '../../proto/relay/messages.ts';
import { Routes } from '../../proto/relay/routes.ts';
import type { ForwardingView } from '../../proto/view/forwarding.ts';
import { afterChange } from '../base/beat.ts';
import { monotonicMs } from '../base/clock.ts';
import type { Dataplane, DataplaneEvent, RelayChange } from '../dataplane/dataplane.ts';
import { systemRng } from '../base/entropy.ts';
import { UnderlaySocket } from '../io/underlay-socket.ts';
import type { Log } from '../base/log.ts';
import { DeadlineTimer } from '../base/deadline-timer.ts';

/**
 * Runs proto/relay: sends and receives its messages, and sets the relay of each peer in the data path.
 */
export interface RelayPeer {
  readonly name: string;
  /** It forwards for other hosts. */
  readonly canRelay: boolean;
  /** Hashed VNIs of its networks (proto/relay/id.ts). */
  readonly networks: number;
}

export interface RelayKeeperOptions {
  readonly view: Pick<ForwardingView, 'vtep' | 'peerRow'>;
  readonly dataplane: Pick<Dataplane, 'apply' | 'onEvent' | 'onTraffic' | 'peerCounters'>;
  /** Live hosts that support relaying. */
  readonly peers: () => Iterable<RelayPeer>;
  /** Another one after each change of them. */
  readonly version: () => number;
  readonly dataPathAddr: string;
  /** Announces whether this host relays. */
  readonly announce: (isRelay: boolean) => void;
  readonly log: Log;
}

/** Limit for relaying: about 6 Gbit/s with full datagrams. */
const DATAGRAMS_PER_SECOND = 500_000;

interface Known extends Address, RelayPeer {
  readonly peer: number;
  readonly id: number;
  sentFrames: number;
}

type PeerRelay = Extract<RelayChange, { op: 'peer-relay' }>;

export class RelayKeeper {
  readonly #options: RelayKeeperOptions;
  readonly #routes = new Routes({ rng: systemRng() });
  readonly #socket: UnderlaySocket;
  readonly #known = new Map<string, Known>();
  /** Hosts with the same address share a peer row and a route; the first one is used. */
  readonly #byIp = new Map<string, Known>();
  /** Current rows of the data path. */
  readonly #rows = new Map<number, PeerRelay>();
  readonly #stopLooking: () => void;
  readonly #timer = new DeadlineTimer(() => {
    this.#routes.handleDeadline(monotonicMs());
    this.#settle();
  });
  /** Of the peers known. */
  #version = -1;
  #onSilence: (peer: string) => void = () => undefined;
  #closed = false;

  constructor(options: RelayKeeperOptions, isRelay: boolean) {
    this.#options = options;
    this.#socket = new UnderlaySocket(options.dataPathAddr);
    options.dataplane.onEvent((event) => this.#handle(event));
    this.setRelaying(isRelay);
    options.dataplane.onTraffic(() => this.#noteTraffic());
    this.#stopLooking = afterChange(options.version, () => this.#comparePeers());
    this.#comparePeers();
  }

  /** Sets who is told, repeatedly, while a path with traffic does not answer. */
  onSilence(listener: (peer: string) => void): void {
    this.#onSilence = listener;
  }

  /** Turns relaying for other hosts on or off. */
  setRelaying(isRelay: boolean): void {
    const perSecond = isRelay ? DATAGRAMS_PER_SECOND : 0;
    this.#options.dataplane.apply([{ op: 'relay-rate', perSecond }]);
    this.#options.announce(isRelay);
  }

  /** That its messages leave from; undefined: not known yet. */
  get sourcePort(): number | undefined {
    return this.#socket.port;
  }

  /** Sends from another address of the data path from now on. */
  setAddress(addr: string): void {
    this.#socket.setAddress(addr);
  }

  /** Name of the relay that a host is reached through; undefined if it is reached directly. */
  relayOf(name: string): string | undefined {
    const ip = this.#options.view.vtep(name)?.ip;
    const known = ip === undefined ? undefined : this.#byIp.get(ip);
    return known && this.#routes.relayOf(known.name);
  }

  /** Returns what to send, and where, so that a message reaches the data port at `to`, through a relay if necessary. */
  route(bytes: Uint8Array, to: Address): { readonly bytes: Uint8Array; readonly to: Address } {
    const known = this.#byIp.get(to.ip);
    return (known && this.#wrap(bytes, known, this.#routes.relayOf(known.name))) ?? { bytes, to };
  }

  /** Something that needs an answer is sent there: if the path is broken, a relay is searched, as for frames. */
  noteMessage(to: Address): void {
    const known = this.#byIp.get(to.ip);
    if (known === undefined) return;
    this.#routes.noteTraffic(monotonicMs(), known.name);
    this.#settle();
  }

  counters(): ReadonlyMap<string, number> {
    return this.#routes.counters();
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#stopLooking();
    this.#timer.stop();
    this.#socket.close();
  }

  #noteTraffic(): void {
    const now = monotonicMs();
    for (const known of this.#known.values()) {
      const { txFrames } = this.#options.dataplane.peerCounters(known.peer);
      if (txFrames > known.sentFrames) this.#routes.noteTraffic(now, known.name);
      known.sentFrames = txFrames;
    }
    this.#settle();
  }

  #comparePeers(): void {
    const now = monotonicMs();
    const { view, dataplane, version } = this.#options;
    this.#version = version();
    const gone = new Set(this.#known.keys());
    this.#byIp.clear();
    for (const peer of this.#options.peers()) {
      const vtep = view.vtep(peer.name);
      const id = vtep && relayIdOf(vtep.ip);
      if (vtep?.peer === undefined || id === undefined || this.#byIp.has(vtep.ip)) continue;
      const before = this.#known.get(peer.name);
      if (before !== undefined && before.peer !== vtep.peer) this.#forget(now, peer.name);
      const sentFrames =
        before?.peer === vtep.peer ? before.sentFrames : dataplane.peerCounters(vtep.peer).txFrames;
      const known = { ...peer, ip: vtep.ip, port: vtep.port, peer: vtep.peer, id, sentFrames };
      this.#known.set(peer.name, known);
      this.#byIp.set(vtep.ip, known);
      this.#routes.setPeer(now, peer.name, peer.canRelay);
      gone.delete(peer.name);
    }
    for (const name of gone) this.#forget(now, name);
    this.#writeRows();
    this.#settle();
  }

  #forget(now: number, name: string): void {
    this.#known.delete(name);
    this.#routes.removePeer(now, name);
  }

  /** Compares all rows with what they should be. Rows of removed peers are gone already. */
  #writeRows(): void {
    const { view, dataplane } = this.#options;
    const wanted = new Map<number, PeerRelay>();
    for (const { name, peer, id, networks } of this.#known.values()) {
      const relay = this.#routes.relayOf(name);
      const next = (relay === undefined ? undefined : this.#known.get(relay)?.peer) ?? peer;
      wanted.set(peer, { op: 'peer-relay', peer, next, id, networks });
    }
    for (const peer of this.#rows.keys()) {
      if (wanted.has(peer)) continue;
      this.#rows.delete(peer);
      if (view.peerRow(peer) !== undefined)
        dataplane.apply([{ op: 'peer-relay', peer, next: peer, id: 0, networks: 0 }]);
    }
    const changes = [...wanted.values()].filter((row) => !isSame(row, this.#rows.get(row.peer)));
    for (const row of changes) this.#rows.set(row.peer, row);
    // Ids first: the data path accepts only relays that have one.
    changes.sort((a, b) => Number(a.next !== a.peer) - Number(b.next !== b.peer));
    if (changes.length > 0) dataplane.apply(changes);
  }

  #handle(event: DataplaneEvent): void {
    if (event.type !== 'relay' || this.#closed) return;
    // A new peer, most likely.
    if (!this.#byIp.has(event.ip) && this.#version !== this.#options.version()) this.#comparePeers();
    const from = this.#byIp.get(event.ip);
    if (from === undefined) return;
    const via = event.relay === undefined ? undefined : this.#nameOf(event.relay);
    if (event.relay !== undefined && via === undefined) return;
    this.#routes.handleMessage(monotonicMs(), event.bytes, from.name, via);
    this.#settle();
  }

  #nameOf(peer: number): string | undefined {
    const ip = this.#options.view.peerRow(peer)?.addr;
    return ip === undefined ? undefined : this.#byIp.get(ip)?.name;
  }

  #wrap(
    bytes: Uint8Array,
    { id }: Known,
    via: string | undefined,
  ): { readonly bytes: Uint8Array; readonly to: Address } | undefined {
    const relay = via === undefined ? undefined : this.#known.get(via);
    return relay && { bytes: wrapForRelay(id, bytes), to: relay };
  }

  #settle(): void {
    if (this.#closed) return;
    const routes = this.#routes;
    for (let out = routes.pollTransmit(); out !== undefined; out = routes.pollTransmit()) {
      const known = this.#known.get(out.to);
      if (known === undefined) continue;
      if (out.via === undefined && routes.isSearching(out.to)) this.#onSilence(out.to);
      const sent =
        out.via === undefined ? { bytes: out.bytes, to: known } : this.#wrap(out.bytes, known, out.via);
      if (sent !== undefined) this.#socket.send(sent.bytes, sent.to);
    }
    let isChanged = false;
    for (let name = routes.pollChange(); name !== undefined; name = routes.pollChange()) {
      isChanged = true;
      this.#tell(name);
    }
    if (isChanged) this.#writeRows();
    this.#timer.arm(routes.nextDeadline());
  }

  #tell(peer: string): void {
    const relay = this.#routes.relayOf(peer);
    const { log } = this.#options;
    if (relay === undefined) log.info({ peer }, 'peer is reached directly again');
    else log.warn({ peer, relay }, 'no direct path to this peer; traffic goes through a relay');
  }
}

function isSame(row: PeerRelay, before: PeerRelay | undefined): boolean {
  return before?.next === row.next && before.id === row.id && before.networks === row.networks;
}
