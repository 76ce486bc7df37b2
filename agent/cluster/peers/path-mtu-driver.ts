/**
 * Runs path MTU discovery (proto/pmtu) to the other hosts of this host's networks, and writes the results
 * into the data path's peer rows. Probes are sent with DF set. Hosts without a common network and static
 * peers are not probed.
 */
import { Paths, headersOf } from '../../../proto/pmtu/paths.ts';
import type { PathStatus, PathTransmit, ProbeEncryption } from '../../../proto/pmtu/paths.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import { Signal, watchBatched } from '../../platform/base/signal.ts';
import type { DataplaneEvent } from '../../datapath/dataplane/dataplane.ts';
import { PeerDriver } from './peer-driver.ts';
import type { DriverParts, PeerRow } from './peer-driver.ts';
import type { RelayDriver } from './relay-driver.ts';
import type { TapMtus } from './tap-mtus.ts';

/** The interval in which the bytes sent to each peer are counted, to tell busy paths from idle ones. */
const TRAFFIC_MS = 500;

interface Peer extends PeerRow {
  /** The peer shares an encrypted network with this host, so its probes are encrypted. */
  readonly isEncrypted: boolean;
  /** The bytes sent to the peer until the last count. */
  sentBytes: number;
  loggedMtu: number;
}

export class PathMtuDriver extends PeerDriver<Peer, PathTransmit> {
  protected readonly protocol: Paths;
  readonly #relays: RelayDriver;
  /** The proven MTU of a path has changed. */
  readonly #provenChanged = new Signal();
  #provenVersion = 0;
  #underlayMtu: number;
  #failedSends = 0;
  #countedMs = 0;

  /** `encryption` returns undefined while this host has no encrypted network. */
  constructor(
    parts: DriverParts,
    relays: RelayDriver,
    tapMtus: TapMtus,
    encryption: () => ProbeEncryption | undefined,
  ) {
    super(parts);
    this.#relays = relays;
    this.#underlayMtu = parts.running.now.underlayMtu;
    this.protocol = new Paths({ rng: systemRng(), encrypt: encryption });
    this.start();
    const updateTaps = (): void => tapMtus.update(monotonicMs(), this.#provenByNetwork());
    this.untilClosed(
      watchBatched([this.#provenChanged, parts.reconciler.changed.peers], updateTaps, {
        isPending: () => tapMtus.isPending,
      }),
    );
  }

  /** The state of the path to a host. Undefined for a host without a common network. */
  path(name: string): PathStatus | undefined {
    return this.protocol.path(name);
  }

  /**
   * The path MTU to each host of the network with this index. It is undefined for a path that is still being
   * probed.
   */
  mtusOf(network: number): (number | undefined)[] {
    const found = [...this.parts.reconciler.view.participants()].find(({ own }) => own.network === network);
    return Array.from(found?.owners ?? [], (name) => {
      const path = this.path(name);
      return path?.state === 'complete' ? path.proven : undefined;
    });
  }

  counters(): ReadonlyMap<string, number> {
    return this.protocol.counters();
  }

  /** Call together with `setAddress`, with the MTU of the interface that has the new address. */
  setUnderlayMtu(mtu: number): void {
    this.#underlayMtu = mtu;
  }

  protected selectPeers(_now: number, names: readonly string[]): ReadonlyMap<string, Peer> {
    const { view } = this.parts.reconciler;
    const networks = this.usableNetworks();
    const peers = new Map<string, Peer>();
    for (const name of names) {
      // Containers also send to ingress hosts and egress hosts, which need not be attached.
      const common = networks.filter(
        ({ own, owners }) =>
          owners.has(name) || (own.isPassive !== true && view.readersOf(own.vni).has(name)),
      );
      const row = this.rowOf(name);
      if (row === undefined || common.length === 0) continue;
      const before = this.peers.get(name);
      const history = before?.index === row.index ? before : { sentBytes: 0, loggedMtu: this.#underlayMtu };
      peers.set(name, { ...history, ...row, isEncrypted: common.some(({ own }) => own.encrypted) });
    }
    return peers;
  }

  protected override setPeer(now: number, name: string, { ip, port, isEncrypted }: Peer): boolean {
    this.protocol.setPeer(now, name, { addr: { ip, port }, linkBytes: this.#underlayMtu, isEncrypted });
    return true;
  }

  protected override removePeer(_now: number, name: string): void {
    this.protocol.removePeer(name);
  }

  protected override handlePeers(names: readonly string[]): void {
    this.#writeRows(names);
  }

  protected override handleTraffic(now: number): boolean {
    if (now - this.#countedMs < TRAFFIC_MS) return false;
    this.#countedMs = now;
    const { dataplane } = this.parts;
    const failedSends = dataplane.counters().drops['send-failed'] ?? 0;
    const hasFailed = failedSends > this.#failedSends;
    this.#failedSends = failedSends;
    for (const [name, peer] of this.peers) {
      const { txBytes } = dataplane.peerCounters(peer.index);
      // The counter omits datagrams that the kernel refused. They may have been too large, so every path
      // counts as busy then.
      this.protocol.noteTraffic(now, name, hasFailed ? Infinity : txBytes - peer.sentBytes);
      peer.sentBytes = txBytes;
    }
    return true;
  }

  protected handleEvent(now: number, event: DataplaneEvent): boolean {
    if (event.type !== 'probe') return false;
    this.protocol.handleDatagram(now, event.bytes, event.length, this.senderAt(event));
    return true;
  }

  protected send(transmit: PathTransmit): void {
    const { probe } = transmit;
    const { bytes, to } = this.#relays.route(transmit);
    this.transmit(bytes, to, (error) => {
      if (probe === undefined || error === null || !('code' in error) || error.code !== 'EMSGSIZE') return;
      this.protocol.handleTooLong(probe.peer, probe.token);
    });
  }

  protected applyResults(): void {
    for (let name = this.protocol.pollChange(); name !== undefined; name = this.protocol.pollChange()) {
      this.#writeRows([name, ...this.sharing]);
      this.#provenChanged.emit();
      this.#logChange(name);
    }
    if (this.#provenVersion !== this.protocol.provenVersion) this.#provenChanged.emit();
    this.#provenVersion = this.protocol.provenVersion;
  }

  #logChange(name: string): void {
    const peer = this.peers.get(name);
    const mtu = this.path(name)?.mtu;
    if (peer === undefined || mtu === undefined || mtu === peer.loggedMtu) return;
    const before = peer.loggedMtu;
    peer.loggedMtu = mtu;
    const change = mtu < before ? 'decreased' : 'increased';
    this.parts.log.info({ peer: name, mtu, before }, `the path MTU to a peer has ${change}`);
  }

  /** A new row starts with the link's MTU. Hosts with the same address share a row. */
  #writeRows(names: readonly string[]): void {
    const { reconciler } = this.parts;
    const payloads = new Map<number, number>();
    for (const name of names) {
      const index = this.peers.get(name)?.index ?? 0;
      const path = this.path(name);
      const row = reconciler.view.peerRow(index);
      if (path === undefined || row === undefined) continue;
      payloads.set(index, Math.min(path.mtu - headersOf(row.addr), payloads.get(index) ?? Infinity));
    }
    for (const [index, payload] of payloads)
      if (reconciler.view.peerRow(index)?.maxPayload !== payload) reconciler.setMaxPayload(index, payload);
  }

  *#provenByNetwork(): Generator<{ readonly network: number; readonly proven: (number | undefined)[] }> {
    for (const { own, owners } of this.parts.reconciler.view.participants())
      yield { network: own.network, proven: Array.from(owners, (name) => this.path(name)?.proven) };
  }
}
