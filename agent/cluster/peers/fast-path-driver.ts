/**
 * Runs the probes of the fast path's UDP port (proto/fast-path), and tells the data path with which peers the
 * kernel may exchange frames. Unlike the messages of the other drivers, the probes leave through the vxlan
 * device.
 *
 * The peers are the hosts that announce the same port as this one, because a vxlan device sends only to its
 * own port. Hosts across a router are left out, because the kernel does not encrypt. The peers include hosts
 * whose daemon is down, because their kernel keeps forwarding and answering for a while.
 */
import { causeOfBlock } from '../../../proto/fast-path/causes.ts';
import type { ProbeCause, TunnelSample } from '../../../proto/fast-path/causes.ts';
import { FastPathProbes } from '../../../proto/fast-path/probes.ts';
import type { ProbeChange, ProbeState } from '../../../proto/fast-path/probes.ts';
import { headersOf } from '../../../proto/pmtu/paths.ts';
import { announcedFastPathPort } from '../../../proto/swim/meta.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import { systemRng } from '../../platform/base/entropy.ts';
import { formatHostPort } from '../../platform/config/address.ts';
import { readLinkActivity } from '../../platform/io/netlink/link-activity.ts';
import { lookUpRouteMtu } from '../../platform/io/netlink/route-lookup.ts';
import type { DataplaneEvent } from '../../datapath/dataplane/dataplane.ts';
import { DEVICE } from '../../datapath/fast-path/tunnel/device.ts';
import type { VxlanTunnel } from '../../datapath/fast-path/tunnel/vxlan-tunnel.ts';
import { PeerDriver } from './peer-driver.ts';
import type { DriverParts, PeerRow } from './peer-driver.ts';

export type ProbeSender = Pick<VxlanTunnel, 'sendProbe' | 'setAddress'>;

export interface FastPathProblem {
  readonly cause: ProbeCause;
  /** For a path that is limited but not blocked: the largest underlay IP packet that the kernel sends. */
  readonly mtu?: number;
}

const VXLAN_HEADER_BYTES = 8;

interface Peer extends PeerRow {
  /** The last reading. The kernel forwards neither flooded nor encrypted frames, so those start no probes. */
  unicastMark: number;
  txBytes: number;
}

export class FastPathDriver extends PeerDriver<Peer, Uint8Array> {
  protected readonly protocol = new FastPathProbes(systemRng());
  protected override readonly wait = 'fastPathTimers';
  readonly #tunnel: ProbeSender;
  /**
   * For each peer whose probes have gone unanswered: the sample at its last round, and the cause that the
   * round suggests.
   */
  readonly #failures = new Map<string, { readonly sample: TunnelSample; readonly cause: ProbeCause }>();

  constructor(parts: DriverParts, tunnel: ProbeSender) {
    super(parts);
    this.#tunnel = tunnel;
    const { gossip, running } = parts;
    gossip.setFastPathPort(running.now.fastPathPort);
    tunnel.setAddress(running.now.dataPathAddr);
    // After a restart of this daemon, peers still send to the fast path port. Their frames are dropped until
    // the peers are selected.
    this.catchUpAfter([parts.reconciler.changed.peers]);
    this.start();
  }

  /** Undefined for a host that does not announce this host's fast path port. */
  stateOf(name: string): ProbeState | undefined {
    return this.protocol.state(name);
  }

  /** Undefined unless the path to the host is blocked or limited. */
  problemOf(name: string): FastPathProblem | undefined {
    if (this.protocol.state(name) === 'blocked')
      return { cause: this.#failures.get(name)?.cause ?? 'no-response' };
    const [ip, limitBytes] = [this.peers.get(name)?.ip, this.protocol.limitBytes(name)];
    if (ip === undefined || limitBytes === undefined) return undefined;
    const mtu = limitBytes + VXLAN_HEADER_BYTES + headersOf(ip);
    const routeMtu = lookUpRouteMtu({ to: ip, from: this.parts.running.now.dataPathAddr }) ?? Infinity;
    return { cause: routeMtu <= mtu ? 'route-mtu' : 'return-mtu', mtu };
  }

  override setAddress(ip: string): void {
    super.setAddress(ip);
    this.#tunnel.setAddress(ip);
    this.protocol.restart(monotonicMs());
    this.settle();
  }

  protected selectPeers(_now: number, names: readonly string[]): ReadonlyMap<string, Peer> {
    const { gossip, running } = this.parts;
    const peers = new Map<string, Peer>();
    // Hosts with the same address share a row. The one that is up decides about it.
    const members = names.flatMap((name) => gossip.swim.member(name) ?? []);
    members.sort((a, b) => Number(isUp(b)) - Number(isUp(a)));
    const decided = new Set<number>();
    for (const { name, meta } of members) {
      const row = this.rowOf(name);
      if (row === undefined || decided.has(row.index)) continue;
      decided.add(row.index);
      if (announcedFastPathPort(meta) !== running.now.fastPathPort || this.isAcrossRouter(row)) continue;
      const before = this.peers.get(name);
      const readings = before?.index === row.index ? before : { unicastMark: 0, txBytes: 0 };
      peers.set(name, { ...readings, ...row });
    }
    return peers;
  }

  protected override setPeer(now: number, name: string, peer: Peer): boolean {
    const { flowCache } = this.parts.dataplane;
    this.#setTarget(now, name, peer);
    // The data path clears both flags when a row is deleted or gets another address, even if it is back
    // before this call.
    flowCache.setPeerAnnounced(peer.index, true);
    this.#setUsable(name, peer);
    return true;
  }

  protected override removePeer(_now: number, name: string, { index }: Peer): void {
    const { flowCache } = this.parts.dataplane;
    this.protocol.removePeer(name);
    this.#failures.delete(name);
    flowCache.setPeerUsable(index, false);
    flowCache.setPeerAnnounced(index, false);
  }

  protected override handleTraffic(now: number): boolean {
    for (const [name, peer] of this.peers) {
      const { unicastMark, txBytes } = this.parts.dataplane.peerCounters(peer.index);
      const sentBytes = txBytes - peer.txBytes;
      peer.txBytes = txBytes;
      if (unicastMark === peer.unicastMark) continue;
      peer.unicastMark = unicastMark;
      // No signal reports a change of the path MTU.
      this.#setTarget(now, name, peer);
      this.protocol.noteTraffic(now, name, sentBytes);
    }
    return true;
  }

  protected handleEvent(now: number, event: DataplaneEvent): boolean {
    return event.type === 'fast-path-probe' && this.protocol.handleResponse(now, event.ip, event.bytes);
  }

  protected send(frame: Uint8Array): void {
    this.#tunnel.sendProbe(frame);
  }

  protected applyResults(): void {
    this.#noteFailures(this.protocol.takeDoubtful());
    for (let change = this.protocol.pollChange(); change !== undefined; change = this.protocol.pollChange()) {
      const peer = this.peers.get(change.peer);
      if (peer === undefined) continue;
      this.#setUsable(change.peer, peer);
      this.#logChange(change, peer);
    }
  }

  #setUsable(name: string, { index }: Peer): void {
    const isActive = this.protocol.state(name) === 'active';
    this.parts.dataplane.flowCache.setPeerUsable(index, isActive, this.protocol.limitBytes(name));
  }

  #noteFailures(names: readonly string[]): void {
    if (names.length === 0) return;
    const { isUp: isDeviceUp = false, sentPackets = 0 } = readLinkActivity(DEVICE) ?? {};
    const badProbes = this.parts.dataplane.counters().drops['bad-probe'] ?? 0;
    const sample = { isUp: isDeviceUp, sentPackets, badProbes };
    for (const name of names) {
      const before = this.#failures.get(name)?.sample;
      this.#failures.set(name, { sample, cause: before ? causeOfBlock(before, sample) : 'no-response' });
    }
  }

  #setTarget(now: number, name: string, { ip, index }: Peer): void {
    const maxPayload = this.parts.reconciler.view.peerRow(index)?.maxPayload ?? 0;
    this.protocol.setPeer(now, name, { ip, frameBytes: maxPayload - VXLAN_HEADER_BYTES });
  }

  #logChange({ peer, state, before }: ProbeChange, { ip }: Peer): void {
    const { log, running } = this.parts;
    const { cause, mtu } = this.problemOf(peer) ?? {};
    const fields = {
      peer,
      addr: formatHostPort(ip, running.now.fastPathPort),
      ...(cause && { reason: cause }),
    };
    if (state === 'blocked')
      log.info(fields, 'the fast path port of this peer does not answer; traffic goes through the data port');
    else if (mtu !== undefined)
      log.info(
        { ...fields, mtu },
        'the fast path to this peer has a lower MTU than the path; flows with larger packets go through the data port',
      );
    else if (state === 'active' && before === 'blocked')
      log.info(fields, 'the fast path port of this peer answers again');
    else log.debug(fields, `the fast path to this peer is ${state}`);
  }
}
