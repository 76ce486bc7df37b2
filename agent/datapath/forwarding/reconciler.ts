import type { Address } from '../../../proto/env.ts';
import { readNames } from '../../../proto/policy/names-record.ts';
import type { StateChange, StateNode } from '../../../proto/state/interface.ts';
import type { CheckEvent } from '../../../proto/view/address-checks.ts';
import { EndpointAnnouncer } from '../../../proto/view/endpoints.ts';
import type { RestoredEndpoint, AnnouncedEndpoint } from '../../../proto/view/endpoints.ts';
import { ForwardingView } from '../../../proto/view/forwarding.ts';
import type { DuplicateMac, ViewChange } from '../../../proto/view/forwarding.ts';
import { MOVE_WINDOW_MS } from '../../../proto/view/move-damper.ts';
import type { VniResolver, OwnNetwork, StaticPeer } from '../../../proto/view/rows.ts';
import { macText } from '../../../proto/state/values/mac.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import type { Dataplane, DataplaneEvent } from '../dataplane/dataplane.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listed } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import { DeadlineTimer } from '../../platform/base/deadline-timer.ts';
import type { Notices } from '../../platform/base/findings/notices.ts';
import { Signal } from '../../platform/base/signal.ts';
import type { Watchable } from '../../platform/base/signal.ts';
import { fdbDifferences } from './audit.ts';
import { ForwardingLimits } from './limits.ts';

/**
 * Synchronizes the data path's forwarding tables with the replicated state, and announces locally learned
 * endpoints in the state.
 *
 * Both directions are level-triggered: the view recomputes all rows of a changed key from its claims, and an
 * audit regularly compares wanted with actual rows, repairs differences and counts them.
 */

const AUDIT_RETRY_MS = 250;

type LocalEndpoint = AnnouncedEndpoint & { readonly mac: number };

interface ViewSignals extends Readonly<Record<Exclude<ViewChange, 'peers'> | 'locals', Watchable>> {
  /** Names the hosts concerned. This host's own name stands for all. */
  readonly peers: Watchable<ReadonlySet<string>>;
}

export interface ReconcilerOptions {
  readonly self: string;
  readonly networks: readonly OwnNetwork[];
  readonly staticPeers: readonly StaticPeer[];
  /** Initial maximum UDP payload to a peer, bytes. */
  readonly maxPayload: number;
  readonly notices?: Notices;
  readonly log: Log;
}

export class Reconciler {
  readonly view: ForwardingView;
  /** The owner of an address may have changed. The view shows the change, but its rows are not sent yet. */
  readonly addressChanged = new Signal<{ readonly vni: number; readonly ip: string }>();
  readonly limits = new ForwardingLimits(() => this.view.counters().get('peer-table-full') ?? 0);
  readonly #announcer: EndpointAnnouncer;
  readonly #dataplane: Dataplane;
  /** The VNI of each network that this host is attached to, by network index. */
  readonly #vnis = new Map<number, number>();
  readonly #notices: Notices | undefined;
  readonly #log: Log;
  /** Runs the timeouts of the view and the announcer. `#settle` re-arms it after every change. */
  readonly #timer = new DeadlineTimer(() => {
    const now = monotonicMs();
    this.view.handleDeadline(now);
    this.#handleChecks(this.#announcer.handleDeadline(now));
    this.#settle();
  });
  readonly #auditTimer = new DeadlineTimer(() => this.audit());
  readonly #signals = {
    peers: new Signal<ReadonlySet<string>>(),
    endpoints: new Signal(),
    names: new Signal(),
    ports: new Signal(),
    locals: new Signal(),
  };
  #repairs = 0;

  constructor(options: ReconcilerOptions, state: StateNode, dataplane: Dataplane) {
    this.#dataplane = dataplane;
    this.#notices = options.notices;
    this.#log = options.log;

    const { self, maxPayload } = options;
    const onAddress = (vni: number, ip: string): void => this.addressChanged.emit({ vni, ip });
    this.view = new ForwardingView(
      { self, maxPayload, onAddress, projectOf: (key) => readNames(state, key)?.project },
      state,
    );
    this.#announcer = new EndpointAnnouncer(
      {
        self,
        wall: wallMs,
        view: this.view,
        onCut: (kind, endpoint) => this.limits.cutEndpoint(kind, endpoint),
      },
      state,
    );

    dataplane.apply(options.networks.map((network) => ({ op: 'network-put', ...network })));
    this.view.setStaticPeers(options.staticPeers);
    this.#setNetworks(options.networks);

    dataplane.events.watch((event) => {
      this.#handleEvent(event);
    });
    this.#settle();
  }

  /**
   * Sets the networks that this host is attached to or only routes to, and withdraws its endpoints from all
   * others.
   */
  setNetworks(networks: readonly OwnNetwork[]): void {
    this.#setNetworks(networks);
    this.#settle();
  }

  #setNetworks(networks: readonly OwnNetwork[]): void {
    const now = monotonicMs();
    const members = networks.filter(({ isPassive }) => isPassive !== true);
    const vnis = new Set(members.map(({ vni }) => vni));
    for (const vni of this.#vnis.values()) if (!vnis.has(vni)) this.#announcer.removeNetwork(now, vni);

    this.#vnis.clear();
    for (const { network, vni } of members) this.#vnis.set(network, vni);
    this.view.setNetworks(now, networks);
  }

  /** Sets the function that maps VNIs to networks. Call again when its results may have changed. */
  setVniResolver(resolveVni: VniResolver): void {
    this.view.setVniResolver(monotonicMs(), resolveVni);
    this.#settle();
  }

  /** See ForwardingView. */
  setLocalIps(localIps: ReadonlyMap<string, string>, oneWay: ReadonlySet<string>): void {
    this.view.setLocalIps(localIps, oneWay);
    this.#settle();
  }

  /** Announces an endpoint immediately, whether or not it sends traffic. */
  announce(vni: number, mac: number, endpoint: AnnouncedEndpoint): void {
    this.#announcer.announce(monotonicMs(), vni, mac, endpoint);
    this.#settle();
  }

  withdraw(vni: number, mac: number): void {
    this.#announcer.withdraw(monotonicMs(), vni, mac);
    this.#settle();
  }

  /**
   * Claims an address for a local endpoint, as if it had been learnt from traffic. Returns false if another
   * endpoint has it.
   */
  takeIp(vni: number, mac: number, ip: string): boolean {
    const isTaken = this.#announcer.handleIpLearned(monotonicMs(), vni, mac, ip);
    this.#settle();
    return isTaken;
  }

  /** Restores an address claimed in an earlier run. */
  restoreIp(vni: number, mac: number, ip: string): void {
    this.#announcer.restoreIp(monotonicMs(), vni, mac, ip);
    this.#settle();
  }

  /**
   * Starts to probe for floating addresses. Also announces those of other hosts, because their records may
   * have arrived before the ports were open. Call when the data path reads all ports.
   */
  startChecks(): void {
    this.#announcer.startChecks(monotonicMs());
    this.view.reportFloating();
    this.#settle();
  }

  /** Withdraws all other addresses of an endpoint of this host. */
  keepOnlyIps(vni: number, mac: number, ips: readonly string[]): void {
    this.#announcer.keepOnlyIps(monotonicMs(), vni, mac, ips);
    this.#settle();
  }

  /** True if the local endpoint has the address and no other endpoint has claimed it since. */
  hasIp(vni: number, mac: number, ip: string): boolean {
    return this.#announcer.hasIp(vni, mac, ip);
  }

  /** Withdraws an endpoint whose interface is gone, and forgets its MAC. */
  remove(network: number, mac: number): void {
    const vni = this.#vnis.get(network);
    this.#dataplane.forgetMac(network, mac);
    if (vni !== undefined) this.withdraw(vni, mac);
  }

  /**
   * Counts this host's endpoints on a network, and returns at most `most` of them. `except` is the TAP's own
   * MAC, which is skipped.
   */
  locals(vni: number, most: number, except?: number): { count: number; first: LocalEndpoint[] } {
    const first: LocalEndpoint[] = [];
    for (const local of this.#announcer.locals(vni)) {
      if (first.length >= most) break;
      if (local.mac !== except) first.push(local);
    }
    return { count: this.#announcer.count(vni, except), first };
  }

  /** Recomputes the rows of changed records. */
  handleChanges(changes: readonly StateChange[]): void {
    const now = monotonicMs();
    for (const change of changes) {
      this.view.handleChange(now, change);
      this.#announcer.handleChange(now, change);
    }
    this.#settle();
  }

  setStaticPeers(peers: readonly StaticPeer[]): void {
    this.view.setStaticPeers(peers);
    this.#settle();
  }

  /** Announces the endpoints of an earlier run again, so that other hosts keep them. */
  restore(endpoints: readonly RestoredEndpoint[]): void {
    const vnis = new Set(this.#vnis.values());
    const ours = endpoints.filter(({ vni }) => vnis.has(vni));
    this.#announcer.restore(monotonicMs(), ours);
    this.#settle();
  }

  /**
   * Sets the largest UDP payload, in bytes, that reaches a peer without fragmentation. `peer` is its index in
   * the data path.
   */
  setMaxPayload(peer: number, maxPayload: number): void {
    this.view.setMaxPayload(peer, maxPayload);
    this.#settle();
  }

  /** Returns whether the mapping is new. */
  setMapping(peer: number, mapping: Address): boolean {
    const isNew = this.view.setMapping(peer, mapping);
    if (isNew) this.#settle();
    return isNew;
  }

  announced(): Iterable<RestoredEndpoint> {
    return this.#announcer.announced();
  }

  /**
   * Signals changes of the view after their rows were sent to the data path. `locals` signals those of this
   * host's endpoints, because the view never sees an endpoint that ends in the turn in which it began.
   */
  get changed(): ViewSignals {
    return this.#signals;
  }

  /** The number of rows that the audit has corrected since the daemon started. */
  get repairs(): number {
    return this.#repairs;
  }

  close(): void {
    this.#timer.stop();
    this.#auditTimer.stop();
  }

  #handleEvent(event: DataplaneEvent): void {
    const now = monotonicMs();
    if (event.type === 'command-failed') {
      this.limits.rejectedRow(event.op);
      this.#log.error(
        { op: event.op },
        'the packet core rejected a forwarding row because the table is full',
      );
      return;
    }

    // The VNI is undefined if this host has just left the network.
    const vni = 'network' in event ? this.#vnis.get(event.network) : undefined;
    if (vni === undefined) return;

    switch (event.type) {
      case 'mac-learned':
        this.#announcer.handleMacLearned(now, vni, event.mac);
        break;
      case 'mac-expired':
        this.#announcer.handleMacExpired(now, vni, event.mac);
        break;
      case 'ip-learned':
        if (event.isSolicited) this.#announcer.handleIpSolicited(now, { vni, mac: event.mac, ip: event.ip });
        else this.#announcer.handleIpLearned(now, vni, event.mac, event.ip);
        break;
      case 'ip-confirmed':
        if (this.#announcer.handleProbeReply(now, { vni, mac: event.mac, ip: event.ip }))
          this.#dataplane.announceFrom(event.port, event.ip, event.mac);
        break;
      default:
        return;
    }

    this.#settle();
  }

  #handleChecks(events: readonly CheckEvent[]): void {
    const networks = new Map(Array.from(this.#vnis, ([network, vni]) => [vni, network]));
    for (const { type, vni, mac, ip } of events) {
      const network = networks.get(vni);
      if (network === undefined) continue;

      if (type === 'probe') this.#dataplane.solicit(network, ip, mac);
      else {
        this.#dataplane.forgetIp(network, ip, mac);
        this.#log.info(
          { vni, ip, mac: macText(mac) },
          'withdrew an address that its holder no longer answers for',
        );
      }
    }
  }

  #settle(): void {
    const changes = this.view.takeChanges();
    if (changes.length > 0) this.#dataplane.apply(changes);

    for (let event = this.view.pollEvent(); event !== undefined; event = this.view.pollEvent()) {
      if (event.type === 'duplicate-mac') this.#reportDuplicate(event);
      else this.#dataplane.announce(event.network, event.ip, event.mac);
    }

    this.#timer.arm(Math.min(this.view.nextDeadline(), this.#announcer.nextDeadline()));

    for (const kind of this.view.takeChangedKinds()) {
      if (kind === 'peers') this.#signals.peers.emit(this.view.takeChangedPeers());
      else this.#signals[kind].emit();
    }
    if (this.#announcer.takeIsChanged()) this.#signals.locals.emit();
  }

  #reportDuplicate({ vni, mac, owners }: DuplicateMac): void {
    const isOver = (): boolean => !Array.from(this.view.endpoints(vni), (each) => each.mac).includes(mac);
    const finding: Finding = {
      check: 'duplicate-mac',
      severity: 'error',
      what: `MAC ${macText(mac)} of VNI ${vni} moves back and forth between ${owners.join(' and ')}; it is pinned to the first`,
      cure: 'Give one of the containers or machines another MAC. Docker may derive the MAC from the IP address. The pin and this finding then end within four minutes.',
    };

    // A pinned MAC does not move, so the event repeats only after the window.
    this.#notices?.note(monotonicMs(), finding, { isOver, quietMs: MOVE_WINDOW_MS + 60_000 });
    this.#log.warn(
      { vni, mac: macText(mac), owners },
      'duplicate MAC: several hosts claim it in turn, so it is pinned to the first',
    );
  }

  /**
   * Corrects, counts and logs the forwarding rows that differ from the view. The audit waits until the data
   * path has applied all changes, because a queued change is no difference.
   */
  audit(): void {
    const actual = this.#dataplane.settledFdb();
    if (actual === undefined) return this.#auditTimer.armWithin(AUDIT_RETRY_MS);

    const differences = fdbDifferences(this.view, actual);
    if (differences.length === 0) return;

    this.#repairs += differences.length;
    this.#log.warn(
      { rows: differences.length, reason: listed(differences.map(({ text }) => text)) },
      'an audit had to correct forwarding rows; please report this',
    );
    this.#dataplane.apply(differences.map(({ repair }) => repair));
  }
}
