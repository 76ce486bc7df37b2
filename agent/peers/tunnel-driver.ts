import type { Address } from '../../proto/env.ts';
import type { ProbeSeal } from '../../proto/pmtu/paths.ts';
import { isEcho } from '../../proto/tunnel/echo.ts';
import type { SessionEvent, TunnelStatus } from '../../proto/tunnel/interface.ts';
import type { TunnelPsk } from '../../proto/tunnel/psk.ts';
import type { Tunnels } from '../../proto/tunnel/tunnels.ts';
import { afterChange } from '../base/beat.ts';
import { monotonicMs } from '../base/clock.ts';
import type { Dataplane, DataplaneEvent } from '../dataplane/dataplane.ts';
import { UnderlaySocket } from '../io/underlay-socket.ts';
import type { Log } from '../base/log.ts';
import { DeadlineTimer } from '../base/deadline-timer.ts';
import type { RelayKeeper } from './relay-keeper.ts';

/**
 * Keeps encrypted sessions with peers: runs proto/tunnel with the peers from replicated state, and installs the
 * sessions in the data path.
 *
 * Handshake messages are sent from a separate socket to the peers' data port. Answers arrive at our data port, which
 * passes them on. Without a session nothing is sent to a host or accepted from it, so failures never cause plain
 * traffic.
 */
export interface TunnelPeers {
  /** Rises when any of the following may have changed. */
  version(): number;
  /** Names of the hosts in our encrypted networks. */
  wanted(): Iterable<string>;
  /** A host's data port address, and its index in the data path's tables. */
  vtep(
    name: string,
  ): { readonly ip: string; readonly port: number; readonly peer: number | undefined } | undefined;
  /** Its Ed25519 identity in hex; undefined if unknown or revoked. */
  identity(name: string): string | undefined;
  /** The X25519 key of an identity; undefined if it has none. Expensive, so it is computed once per identity. */
  staticKey(identity: string): Uint8Array | undefined;
}

export interface TunnelKeeperOptions {
  readonly tunnels: Tunnels;
  readonly peers: TunnelPeers;
  readonly dataplane: Dataplane;
  readonly dataPathAddr: string;
  /** Keys derived from the cluster keys, preferred first. Called when `version` has changed. */
  readonly psks: () => readonly TunnelPsk[];
  readonly keyVersion: () => number;
  /** Returns what to send, and where, because there may be a relay. */
  readonly route: RelayKeeper['route'];
  readonly log: Log;
}

interface Known extends Address {
  readonly peer: number;
  readonly identity: string;
  readonly staticKey: Uint8Array;
}

export class TunnelKeeper {
  readonly #options: TunnelKeeperOptions;
  readonly #tunnels: Tunnels;
  readonly #socket: UnderlaySocket;
  readonly #known = new Map<string, Known>();
  /** Sessions installed in the data path, with the highest counter received. */
  readonly #standing = new Map<number, number>();
  readonly #ends: readonly (() => void)[];
  readonly #timer = new DeadlineTimer(() => {
    this.#tunnels.handleDeadline(monotonicMs());
    this.#settle();
  });
  #keyVersion: number | undefined;
  /** Number of peers that are to be known. */
  #wanted = 0;
  #closed = false;

  constructor(options: TunnelKeeperOptions) {
    this.#options = options;
    this.#tunnels = options.tunnels;
    this.#socket = new UnderlaySocket(options.dataPathAddr);
    options.dataplane.onEvent((event) => this.#handle(event));
    this.#ends = [
      afterChange(
        () => options.peers.version() + options.keyVersion(),
        () => this.refresh(),
        { isPending: () => this.#known.size < this.#wanted },
      ),
      afterChange(
        () => options.dataplane.sealedDatagrams(),
        () => this.#noteCounters(),
      ),
    ];
    this.refresh();
  }

  /** Call when the set of peers may have changed. */
  refresh(): void {
    if (this.#closed) return;
    const now = monotonicMs();
    const { keyVersion, psks } = this.#options;
    if (this.#keyVersion !== keyVersion()) {
      this.#keyVersion = keyVersion();
      this.#tunnels.setPsks(now, psks());
    }
    this.#comparePeers(now);
    this.#settle();
  }

  /** Overhead inside the sessions, for path probes. */
  get seal(): ProbeSeal {
    return this.#tunnels;
  }

  setRekeyInterval(intervalMs: number): void {
    this.#tunnels.setRekeyInterval(intervalMs);
    this.#settle();
  }

  /** Never decreases, also when peers leave. */
  rekeys(): number {
    return this.#tunnels.counters().get('session:rekey') ?? 0;
  }

  /** By peer name; for status. */
  sessions(): readonly TunnelStatus[] {
    return this.#tunnels.sessions(monotonicMs());
  }

  counters(): ReadonlyMap<string, number> {
    return this.#tunnels.counters();
  }

  /** Source port of its messages; undefined if not known yet. */
  get sourcePort(): number | undefined {
    return this.#socket.port;
  }

  setAddress(addr: string): void {
    this.#socket.setAddress(addr);
  }

  close(): void {
    this.#closed = true;
    for (const end of this.#ends) end();
    this.#timer.stop();
    this.#socket.close();
  }

  #comparePeers(now: number): void {
    const { peers } = this.#options;
    const wanted = new Set(peers.wanted());
    this.#wanted = wanted.size;
    for (const name of this.#known.keys()) if (!wanted.has(name)) this.#forget(name);
    for (const name of wanted) {
      const vtep = peers.vtep(name);
      const identity = peers.identity(name);
      if (vtep?.peer === undefined || identity === undefined) this.#forget(name);
      else this.#setPeer(now, name, { ...vtep, peer: vtep.peer }, identity);
    }
  }

  #setPeer(
    now: number,
    name: string,
    { ip, port, peer }: Address & { readonly peer: number },
    identity: string,
  ): void {
    const known = this.#known.get(name);
    const isSame =
      known?.identity === identity && known.ip === ip && known.port === port && known.peer === peer;
    if (isSame) return;
    const staticKey =
      known?.identity === identity ? known.staticKey : this.#options.peers.staticKey(identity);
    // The data path has dropped the sessions of a removed peer index.
    if (staticKey === undefined || (known !== undefined && known.peer !== peer)) this.#forget(name);
    if (staticKey === undefined) return;
    if (!this.#tunnels.setPeer(now, name, { staticKey, addr: { ip, port } })) return;
    this.#known.set(name, { ip, port, peer, identity, staticKey });
  }

  #forget(name: string): void {
    const gone = this.#known.get(name);
    if (gone === undefined) return;
    this.#known.delete(name);
    this.#tunnels.removePeer(name);
    // Hosts that had this index before lost their sessions, and may need them again. The next update restores them.
    for (const [other, { identity, ip, port }] of this.#known)
      if (identity === gone.identity && ip === gone.ip && port === gone.port) this.#known.delete(other);
    this.#settle();
  }

  #noteCounters(): void {
    const now = monotonicMs();
    const { dataplane } = this.#options;
    for (const [localIndex, before] of this.#standing) {
      const { sealed, highest } = dataplane.sessionCounters(localIndex);
      this.#tunnels.noteSent(now, localIndex, sealed);
      if (highest === before) continue;
      this.#standing.set(localIndex, highest);
      this.#tunnels.noteReceived(now, localIndex);
    }
    this.#settle();
  }

  #handle(event: DataplaneEvent): void {
    const now = monotonicMs();
    switch (event.type) {
      case 'handshake':
        if (isEcho(event.bytes)) return;
        this.#tunnels.handleDatagram(now, event.bytes, event);
        break;
      case 'session-heard':
        this.#tunnels.noteReceived(now, event.localIndex);
        break;
      case 'sessions-lost':
        this.#options.log.warn(
          {},
          'encrypted sessions were lost with a data plane worker; setting up new ones',
        );
        for (const name of this.#known.keys()) this.#forget(name);
        this.#comparePeers(now);
        break;
      default:
        return;
    }
    this.#settle();
  }

  /** Install sessions before sending: a peer may send data right after our answer. */
  #settle(): void {
    if (this.#closed) return;
    for (let event = this.#tunnels.pollSession(); event !== undefined; event = this.#tunnels.pollSession()) {
      this.#obey(event);
    }
    for (let out = this.#tunnels.pollTransmit(); out !== undefined; out = this.#tunnels.pollTransmit()) {
      const { bytes, to } = this.#options.route(out.bytes, out.to);
      this.#socket.send(bytes, to);
    }
    this.#timer.arm(this.#tunnels.nextDeadline());
  }

  #obey(event: SessionEvent): void {
    const { dataplane, log } = this.#options;
    const { localIndex } = event;
    if (event.type === 'use') {
      dataplane.useSession(localIndex);
      return;
    }
    if (event.type === 'remove') {
      this.#standing.delete(localIndex);
      dataplane.removeSession(localIndex);
      return;
    }
    const peer = this.#known.get(event.peer)?.peer ?? this.#options.peers.vtep(event.peer)?.peer;
    const { remoteIndex, sendKey, receiveKey } = event;
    const keys = { sealKey: sendKey.reveal(), openKey: receiveKey.reveal() };
    if (peer !== undefined && dataplane.addSession({ localIndex, remoteIndex, peer, ...keys })) {
      this.#standing.set(localIndex, 0);
      return;
    }
    log.error(
      { peer: event.peer },
      'the data path has no free encrypted session; nothing is sent to this peer',
    );
  }
}
