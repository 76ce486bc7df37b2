import { Paths, headersOf } from '../../proto/pmtu/paths.ts';
import type { PathStatus } from '../../proto/pmtu/paths.ts';
import type { ForwardingView } from '../../proto/view/forwarding.ts';
import { afterChange } from '../base/beat.ts';
import { monotonicMs } from '../base/clock.ts';
import type { RunConfig } from '../config/run-config.ts';
import type { Dataplane, DataplaneEvent } from '../dataplane/dataplane.ts';
import { systemRng } from '../base/entropy.ts';
import { UnderlaySocket } from '../io/underlay-socket.ts';
import type { Log } from '../base/log.ts';
import { DeadlineTimer } from '../base/deadline-timer.ts';
import type { Reconciler } from '../forwarding/reconciler.ts';
import type { RelayKeeper } from './relay-keeper.ts';
import type { TapMtus } from './tap-mtus.ts';
import type { TunnelKeeper } from './tunnel-keeper.ts';

/**
 * Discovers the path MTU to the other hosts of our networks: runs proto/pmtu with the peers from replicated state, and
 * writes the results into the data path's peer rows.
 *
 * Probes are sent with DF set from a separate socket to the peers' data port. Answers arrive at our data port, which
 * passes on their first bytes. Hosts without a common network and static peers are not probed.
 */
export interface PathKeeperOptions {
  readonly config: RunConfig;
  readonly reconciler: Reconciler;
  readonly dataplane: Dataplane;
  /** Undefined without encryption. */
  readonly tunnels: () => TunnelKeeper | undefined;
  readonly tapMtus: TapMtus;
  readonly relays: RelayKeeper;
  readonly log: Log;
}

/** What is sent in this time makes a path one with traffic or not. */
const TRAFFIC_MS = 500;

type Participants = ReturnType<ForwardingView['participants']> extends Iterable<infer T> ? T : never;

interface Known {
  readonly peer: number;
  /** Bytes sent to it at the last check. */
  sent: number;
  /** Last logged state. */
  mtu: number;
}

export class PathKeeper {
  readonly #options: PathKeeperOptions;
  readonly #view: ForwardingView;
  readonly #paths: Paths;
  readonly #socket: UnderlaySocket;
  readonly #known = new Map<string, Known>();
  #underlayMtu: number;
  #networks: readonly Participants[] = [];
  #wanted: ReadonlyMap<string, boolean> = new Map();
  #refused = 0;
  readonly #ends: readonly (() => void)[];
  #trafficMs = 0;
  /** How often this host's address was set, and how often hosts and networks were compared. */
  #moves = 0;
  #refreshes = 0;
  readonly #timer = new DeadlineTimer(() => {
    this.#paths.handleDeadline(monotonicMs());
    this.#settle();
  });
  #closed = false;

  /** Throws OverlaydError if no socket can be opened. */
  constructor(options: PathKeeperOptions) {
    this.#options = options;
    this.#view = options.reconciler.view;
    this.#underlayMtu = options.config.underlayMtu;
    this.#paths = new Paths({ rng: systemRng(), seal: () => options.tunnels()?.seal });
    this.#socket = new UnderlaySocket(options.config.dataPathAddr, { neverFragments: true });
    options.dataplane.onEvent((event) => this.#handle(event));
    options.dataplane.onTraffic(() => this.#noteTraffic());
    this.#ends = [
      afterChange(
        () => options.reconciler.version + this.#moves,
        () => this.#refresh(),
      ),
      afterChange(
        () => this.#paths.provenVersion + this.#refreshes,
        () => options.tapMtus.look(monotonicMs(), this.#pathsOfNetworks()),
        { isPending: () => options.tapMtus.isPending },
      ),
    ];
    this.#refresh();
  }

  /** State of the path to a host; undefined without a common network. */
  path(name: string): PathStatus | undefined {
    return this.#paths.path(name);
  }

  /** Path MTU to the hosts of a network, by index; undefined while it is being discovered. */
  takenBy(network: number): (number | undefined)[] {
    for (const { own, owners } of this.#view.participants()) {
      if (own.network !== network) continue;
      return Array.from(owners, (name) => {
        const path = this.#paths.path(name);
        return path?.state === 'complete' ? path.proven : undefined;
      });
    }
    return [];
  }

  counters(): ReadonlyMap<string, number> {
    return this.#paths.counters();
  }

  /** Source port of its messages; undefined if not known yet. */
  get sourcePort(): number | undefined {
    return this.#socket.port;
  }

  /** `underlayMtu`: MTU of the interface with the address. */
  setAddress(addr: string, underlayMtu: number): void {
    this.#socket.setAddress(addr);
    this.#underlayMtu = underlayMtu;
    this.#moves++;
  }

  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    for (const end of this.#ends) end();
    this.#timer.stop();
    this.#socket.close();
  }

  #refresh(): void {
    if (this.#closed) return;
    this.#comparePeers(monotonicMs());
    this.#settle();
    this.#writeRows();
    this.#refreshes++;
  }

  #comparePeers(now: number): void {
    const underlayMtu = this.#underlayMtu;
    const wanted = this.#whoTakesPart();
    for (const name of this.#known.keys()) if (!wanted.has(name)) this.#forget(name);
    for (const [name, isSealed] of wanted) {
      const vtep = this.#view.vtep(name);
      if (vtep?.peer === undefined) {
        this.#forget(name);
        continue;
      }
      const { ip, port, peer } = vtep;
      if (this.#known.get(name)?.peer !== peer) this.#known.set(name, { peer, sent: 0, mtu: underlayMtu });
      this.#paths.setPeer(now, name, { addr: { ip, port }, linkBytes: underlayMtu, isSealed });
    }
  }

  /** Hosts with a common network, and whether one is encrypted. Cached, because many networks change rarely. */
  #whoTakesPart(): ReadonlyMap<string, boolean> {
    const networks = [...this.#view.participants()];
    const before = this.#networks;
    const isSame = ({ own, owners }: Participants, i: number): boolean =>
      before[i]?.own === own && before[i].owners === owners;
    if (networks.length === before.length && networks.every(isSame)) return this.#wanted;
    const wanted = new Map<string, boolean>();
    for (const { own, owners } of networks) {
      for (const name of owners) wanted.set(name, own.sealed || wanted.get(name) === true);
    }
    this.#networks = networks;
    this.#wanted = wanted;
    return wanted;
  }

  #forget(name: string): void {
    this.#known.delete(name);
    this.#paths.removePeer(name);
  }

  #noteTraffic(): void {
    const now = monotonicMs();
    if (this.#closed || now - this.#trafficMs < TRAFFIC_MS) return;
    this.#trafficMs = now;
    const isRefused = this.#isSendingRefused();
    for (const [name, known] of this.#known) {
      const { txBytes } = this.#options.dataplane.peerCounters(known.peer);
      // Datagrams that our own kernel refused don't count as sent, because they may be the large ones.
      this.#paths.noteTraffic(now, name, isRefused ? Infinity : txBytes - known.sent);
      known.sent = txBytes;
    }
    this.#settle();
  }

  /** Whether the kernel refused a datagram since the last call. */
  #isSendingRefused(): boolean {
    const refused = this.#options.dataplane.counters().drops['send-failed'] ?? 0;
    const isMore = refused > this.#refused;
    this.#refused = refused;
    return isMore;
  }

  #handle(event: DataplaneEvent): void {
    if (event.type !== 'probe' || this.#closed) return;
    this.#paths.handleDatagram(monotonicMs(), event.bytes, event.length, event);
    this.#settle();
  }

  #settle(): void {
    if (this.#closed) return;
    for (let out = this.#paths.pollTransmit(); out !== undefined; out = this.#paths.pollTransmit()) {
      const { probe } = out;
      const { to, bytes } = this.#options.relays.route(out.bytes, out.to);
      this.#socket.send(bytes, to, (error) => {
        if (probe === undefined || error === null || !('code' in error) || error.code !== 'EMSGSIZE') return;
        this.#paths.handleTooLong(probe.peer, probe.token);
      });
    }
    let isChanged = false;
    for (let name = this.#paths.pollChange(); name !== undefined; name = this.#paths.pollChange()) {
      isChanged = true;
      this.#tell(name);
    }
    if (isChanged) this.#writeRows();
    this.#timer.arm(this.#paths.nextDeadline());
  }

  #tell(name: string): void {
    const known = this.#known.get(name);
    const path = this.#paths.path(name);
    if (known === undefined || path === undefined || path.mtu === known.mtu) return;
    const words = path.mtu < known.mtu ? 'takes less than was thought' : 'takes more than was thought';
    this.#options.log.info({ peer: name, mtu: path.mtu, before: known.mtu }, `the path to a peer ${words}`);
    known.mtu = path.mtu;
  }

  /**
   * Compares all rows with the wanted values, because a new row starts with the link's MTU. Names with the same address
   * share a row.
   */
  #writeRows(): void {
    const wanted = new Map<number, number>();
    for (const [name, { peer }] of this.#known) {
      const path = this.#paths.path(name);
      const row = this.#view.peerRow(peer);
      if (path === undefined || row === undefined) continue;
      const payload = path.mtu - headersOf(row.addr);
      wanted.set(peer, Math.min(payload, wanted.get(peer) ?? Infinity));
    }
    for (const [peer, payload] of wanted) {
      if (this.#view.peerRow(peer)?.maxPayload !== payload)
        this.#options.reconciler.setMaxPayload(peer, payload);
    }
  }

  /** By the network's index in the data path: the proven path MTU to its hosts; undefined if not known yet. */
  *#pathsOfNetworks(): Generator<{ readonly network: number; readonly proven: (number | undefined)[] }> {
    for (const { own, owners } of this.#networks) {
      if (!this.#options.tapMtus.has(own.network)) continue;
      const proven = Array.from(owners, (name) => this.#paths.path(name)?.proven);
      yield { network: own.network, proven };
    }
  }
}
