/**
 * Runs a protocol of `proto/` between this host and its peers: relays, echoes, path MTU discovery, encrypted
 * sessions or fast path probes. The driver owns the timer and the list of peers. A subclass chooses the peers
 * and connects its protocol to the data path.
 *
 * Messages are sent from the control socket to a peer's data port. Messages for this host arrive at its
 * data port, and the data path delivers them as events. A router passes only what is sent between one pair
 * of ports, so messages for a peer across one leave from the same port as frames. The protocols know such a
 * peer by its stand-in, and the driver translates to and from its mapping.
 */
import type { Address } from '../../../proto/env.ts';
import type { WaitName } from '../../../proto/lag.ts';
import type { Keyring } from '../../../proto/memberlist/keyring.ts';
import { isStandIn } from '../../../proto/stand-in.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import type { EncryptionDeps } from '../../../proto/swim/encryption.ts';
import { tunnelPsk } from '../../../proto/tunnel/psk.ts';
import type { TunnelPsk } from '../../../proto/tunnel/psk.ts';
import type { OwnNetwork } from '../../../proto/view/rows.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { DeadlineTimer } from '../../platform/base/deadline-timer.ts';
import type { Log } from '../../platform/base/log.ts';
import { CoalescedTask } from '../../platform/base/serial-queue.ts';
import { Signal, watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch, Watchable } from '../../platform/base/signal.ts';
import type { RunningConfig } from '../../platform/config/running.ts';
import { tunnelCrypto } from '../../platform/crypto/tunnel-crypto.ts';
import type { Dataplane, DataplaneEvent } from '../../datapath/dataplane/dataplane.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import type { Gossip } from '../gossip/gossip.ts';
import type { UnderlaySocket } from '../../platform/io/sockets/underlay-socket.ts';

const CATCH_UP_DELAY_MS = 20;

export interface DriverParts {
  readonly running: RunningConfig;
  readonly gossip: Pick<
    Gossip,
    'swim' | 'changed' | 'ping' | 'setCapability' | 'setSourcePorts' | 'setFastPathPort'
  >;
  readonly state: Pick<State, 'records' | 'claims' | 'interested' | 'identities' | 'rights' | 'revocations'>;
  readonly reconciler: Pick<Reconciler, 'view' | 'changed' | 'setMaxPayload' | 'setMapping'>;
  readonly dataplane: Dataplane;
  /** The gossip keys, from which the keys of echoes and handshakes are derived. */
  readonly encryption: Pick<EncryptionDeps, 'keyring' | 'mode'>;
  /** The control socket, which several drivers share. */
  readonly socket: UnderlaySocket;
  readonly log: Log;
}

interface Protocol<Transmit> {
  pollTransmit(): Transmit | undefined;
  nextDeadline(): number;
  handleDeadline(now: number): void;
}

/** The data port of a peer, and the index of its row in the data path. */
export interface PeerRow extends Address {
  readonly index: number;
}

export abstract class PeerDriver<Peer extends Address & { readonly index?: number }, Transmit> {
  protected readonly parts: DriverParts;
  /** The peers that the protocol has accepted, by name. */
  protected readonly peers = new Map<string, Peer>();
  protected abstract readonly protocol: Protocol<Transmit>;
  /** Selects how long a late host postpones the time-outs of the protocol. */
  protected readonly wait: WaitName = 'probeTimers';
  /** Signals a host whose change only the driver knows. */
  readonly #noted = new Signal<ReadonlySet<string>>();
  readonly #timer = new DeadlineTimer(() => this.#handleDeadline(monotonicMs()));
  /** The hosts that have changed since the last comparison. This host's name stands for all. */
  readonly #changed = new Set<string>();
  readonly #nameByIp = new Map<string, string>();
  /** The hosts that have shared an address, and so a row. They are always compared together. */
  protected readonly sharing = new Set<string>();
  #memberVersion = 0;
  #isSignalled = false;
  #dueMs = Infinity;
  /** The time from which the timer is late. An input can move `#dueMs` into the past, which is no delay. */
  #lateFromMs = Infinity;
  #heldUntilMs = 0;
  readonly #unwatch: Unwatch[] = [];
  readonly #refused = new Set<string>();
  #keyVersion: number | undefined;
  /** The VNIs of this host's list of networks, if it is a worker with one. */
  #grant: string | undefined;
  #isClosed = false;

  /** A subclass calls `start` at the end of its constructor. */
  constructor(parts: DriverParts) {
    this.parts = parts;
  }

  /** Call after the socket has moved to this host's new data path address. */
  setAddress(_ip: string): void {
    this.compareSoon(this.parts.gossip.swim.self.name);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    for (const unwatch of this.#unwatch) unwatch();
    this.#timer.stop();
  }

  /** The hosts among `names` that the protocol should have as peers now. */
  protected abstract selectPeers(now: number, names: readonly string[]): ReadonlyMap<string, Peer>;
  /** Adds or updates a peer. Returns false if the protocol refuses it. */
  protected setPeer?(now: number, name: string, peer: Peer, before: Peer | undefined): boolean;
  protected removePeer?(now: number, name: string, peer: Peer): void;
  /** Called after each comparison of the peers. */
  protected handlePeers?(names: readonly string[], selected: ReadonlyMap<string, Peer>): void;
  protected setKeys?(now: number, psks: readonly TunnelPsk[]): void;
  /** These three return false if they have left the protocol unchanged. */
  protected abstract handleEvent(now: number, event: DataplaneEvent): boolean;
  protected handleSocketMessage?(now: number, bytes: Uint8Array, from: Address): boolean;
  protected handleTraffic?(now: number): boolean;
  /** Takes the protocol's results, and applies them to the data path and the log. */
  protected abstract applyResults(): void;
  protected abstract send(transmit: Transmit): void;

  /**
   * Compares all peers now, and each host within a second after its change. The `sources` also start a
   * comparison. While the protocol refuses a peer, or `isPending` holds, one runs every second.
   */
  protected start(sources: readonly Watchable<unknown>[] = [], isPending?: () => boolean): void {
    const { dataplane, gossip, reconciler, socket, log } = this.parts;
    const ofHosts = [gossip.changed.members, reconciler.changed.peers, this.#noted];
    const note = (names: ReadonlySet<string>): void => {
      this.#isSignalled = true;
      for (const name of names) this.#changed.add(name);
    };
    // An audit has no signal, and compares all hosts.
    const compare = (): boolean => {
      const isPartial = this.#isSignalled && isPending?.() !== true;
      this.#isSignalled = false;
      return this.refresh(isPartial ? [] : undefined);
    };
    dataplane.events.watch((event) => this.#input((now) => this.handleEvent(now, event)));
    dataplane.traffic.watch(() => this.#input((now) => this.handleTraffic?.(now) ?? false));
    this.untilClosed(
      socket.received.watch(({ bytes, from }) =>
        this.#input((now) => this.handleSocketMessage?.(now, bytes, from) ?? false),
      ),
      ...ofHosts.map((source) => source.watch(note)),
      gossip.changed.rights.watch(() => this.#followGrant()),
      watchBatched([...ofHosts, ...sources], compare, {
        isPending: () => this.#refused.size > 0 || isPending?.() === true,
        audit: { subject: `the peers of the ${this.constructor.name}`, log },
      }),
    );
    this.#grant = this.#currentGrant();
    this.refresh();
  }

  protected untilClosed(...unwatch: readonly Unwatch[]): void {
    this.#unwatch.push(...unwatch);
  }

  /** Compares a host within a second. */
  protected compareSoon(name: string): void {
    this.#noted.emit(new Set([name]));
  }

  /** Compares the changed hosts at once. */
  protected catchUp(): void {
    const { swim } = this.parts.gossip;
    if (this.#memberVersion !== swim.version || this.#changed.size > 0)
      this.refresh(swim.changedSince(this.#memberVersion));
    this.#memberVersion = swim.version;
  }

  /** Compares the changed hosts right after each signal, while `isUrgent` holds. */
  protected catchUpAfter(sources: readonly Watchable<unknown>[], isUrgent = (): boolean => true): void {
    const task = new CoalescedTask(() => this.catchUp(), { delayMs: CATCH_UP_DELAY_MS });
    const schedule = (): void => {
      if (isUrgent()) task.schedule();
    };
    this.untilClosed(() => void task.close(), ...sources.map((source) => source.watch(schedule)));
  }

  /** Compares these hosts and the changed ones, by default all. True if a peer was added or removed. */
  protected refresh(hosts?: Iterable<string>): boolean {
    const now = monotonicMs();
    // The version of the keyring also rises when the mode of gossip encryption changes.
    const { keyring } = this.parts.encryption;
    if (this.#keyVersion !== keyring.version) this.setKeys?.(now, psksOf(keyring));
    this.#keyVersion = keyring.version;
    const names = this.#toCompare(hosts);
    const selected = this.selectPeers(now, names);
    // A peer with another index starts over, because the data path has dropped the state of its old row.
    const before = this.peers.size;
    for (const name of names) {
      const peer = selected.get(name);
      if (peer === undefined || peer.index !== this.peers.get(name)?.index) this.forget(now, name);
    }
    const kept = this.peers.size;
    for (const [name, peer] of selected)
      if (this.setPeer?.(now, name, peer, this.peers.get(name)) !== false) this.peers.set(name, peer);
    for (const name of selected.keys()) if (!this.peers.has(name)) this.#refused.add(name);
    const isChanged = kept < before || kept < this.peers.size;
    this.handlePeers?.(names, selected);
    this.settle();
    return isChanged;
  }

  protected forget(now: number, name: string): void {
    const peer = this.peers.get(name);
    this.peers.delete(name);
    if (peer !== undefined) this.removePeer?.(now, name, peer);
  }

  /** Undefined for a host that has announced no data port, or for which the data path has no room. */
  protected rowOf(name: string): PeerRow | undefined {
    const vtep = this.parts.reconciler.view.vtep(name);
    return vtep?.peer === undefined ? undefined : { ip: vtep.ip, port: vtep.port, index: vtep.peer };
  }

  /**
   * This host's networks with their other hosts. A worker's configuration can have a network that it may not
   * use, such as the default one. The other hosts do not count it there, and would answer no handshake.
   */
  protected usableNetworks(): { readonly own: OwnNetwork; readonly owners: ReadonlySet<string> }[] {
    const { gossip, reconciler, state } = this.parts;
    const { name } = gossip.swim.self;
    return [...reconciler.view.participants()].filter(({ own }) => state.rights.mayUseVni(name, own.vni));
  }

  /** Whether this host announces a stand-in. */
  protected get isBehindRouter(): boolean {
    return isStandIn(this.parts.gossip.swim.self.addr.ip);
  }

  protected isAcrossRouter(addr: Address): boolean {
    return this.parts.reconciler.view.peerWith(addr)?.isAcrossRouter === true;
  }

  /** The source of a message, with the peer's stand-in in place of its mapping. */
  protected senderAt({ ip, port }: Address): Address {
    const row = this.parts.reconciler.view.peerAt({ ip, port });
    return row === undefined ? { ip, port } : { ip: row.addr, port: row.port };
  }

  /** `done` is called only for a message that leaves through the control socket. */
  protected transmit(bytes: Uint8Array, to: Address, done?: (error: Error | null) => void): void {
    const row = this.parts.reconciler.view.peerWith(to);
    if (row?.isAcrossRouter !== true) this.parts.socket.send(bytes, to, done);
    else if (row.mapping !== undefined || !isStandIn(to.ip))
      this.parts.dataplane.sendAcrossRouter(bytes, row.mapping ?? to);
  }

  /**
   * Call after every input to the protocol. Results come first, because a peer may send data right after our
   * handshake response.
   */
  protected settle(): void {
    if (this.#isClosed) return;
    this.applyResults();
    for (let out = this.protocol.pollTransmit(); out !== undefined; out = this.protocol.pollTransmit())
      this.send(out);

    const now = monotonicMs();
    this.#dueMs = this.parts.gossip.swim.lag.deadline(now, this.wait, this.protocol.nextDeadline());
    this.#lateFromMs = Math.max(this.#dueMs, Math.min(this.#lateFromMs, now));
    this.#timer.arm(Math.max(this.#dueMs, this.#heldUntilMs));
  }

  /** A late host first reads the responses that are waiting, and then handles all due probes together. */
  #handleDeadline(now: number): void {
    const { lag } = this.parts.gossip.swim;
    const mayHold = this.#dueMs > this.#heldUntilMs;
    if (mayHold) lag.note(now, now - this.#lateFromMs);
    this.#lateFromMs = Infinity;
    if (mayHold && lag.ms(now) > 0) this.#heldUntilMs = now + lag.waitMs(now, this.wait);
    else this.protocol.handleDeadline(now);
    this.settle();
  }

  #currentGrant(): string | undefined {
    return this.parts.state.rights.vnisOf(this.parts.gossip.swim.self.name)?.join();
  }

  #followGrant(): void {
    const before = this.#grant;
    this.#grant = this.#currentGrant();
    if (this.#grant !== before) this.compareSoon(this.parts.gossip.swim.self.name);
  }

  #toCompare(hosts: Iterable<string> | undefined): string[] {
    const vteps = this.parts.reconciler.view.vteps();
    let names = hosts && [...hosts, ...this.#changed, ...this.#refused, ...this.sharing];
    this.#refused.clear();
    this.#changed.clear();
    // A comparison of all hosts also forgets the addresses that are no longer used.
    if (!names || names.includes(this.parts.gossip.swim.self.name) || this.#nameByIp.size > 2 * vteps.size) {
      names = [...this.peers.keys(), ...vteps.keys()];
      this.#nameByIp.clear();
      this.sharing.clear();
    }
    for (const name of names) {
      const ip = vteps.get(name)?.ip;
      if (ip === undefined) this.sharing.delete(name);
      else {
        const other = this.#nameByIp.get(ip) ?? name;
        if (other !== name && vteps.get(other)?.ip === ip) this.sharing.add(name).add(other);
        this.#nameByIp.set(ip, name);
      }
    }
    return [...new Set([...names, ...this.sharing])].sort();
  }

  #input(handle: (now: number) => boolean): void {
    if (!this.#isClosed && handle(monotonicMs())) this.settle();
  }
}

/** The base key comes first, because it changes least often and every host has it. */
function psksOf(keyring: Keyring): TunnelPsk[] {
  if (keyring.isEmpty) return [];
  const { base, keys } = keyring;
  return [base, ...keys.filter((key) => key !== base)].map((key) => tunnelPsk(tunnelCrypto, key.reveal()));
}
