/**
 * Decides when the new daemon of a handover ends its standby.
 *
 * 1. It fills its tables, and waits for the hosts that are restarting too, or must reconnect from home.
 * 2. It prepares a session with each peer (proto/tunnel/peer-sessions.ts).
 * 3. It activates its data path, and tells the previous run to stop. Both forward for a moment, which loses
 *    fewer packets than a wait for the response would.
 *
 * Step 3 comes at once if the previous run ends or hangs, if its tables are outdated (protections.ts), or if
 * a peer uses a new session.
 */
import { fromHex } from '../../../proto/bytes.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { typeOf } from '../../../proto/tunnel/messages.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { SETTLE_MS, hasFirstSync, waitAndSettle } from '../first-sync.ts';
import type { ClusterLayer } from '../layers/cluster.ts';
import type { OverlayLayer } from '../layers/overlay.ts';
import { LEASE_SECONDS } from './frozen-run.ts';
import type { PuntMessage } from './messages.ts';
import type { Predecessor } from './predecessor.ts';
import { allProtections, changedSubject, clusterProtections } from './protections.ts';
import type { Protections } from './protections.ts';

/** The limits of steps 1 and 2. A host that does not respond must not keep the old tables in use. */
const HOSTS_WAIT_MS = 8_000;
const SESSIONS_WAIT_MS = 5_000;
const CHECK_MS = 50;
const INITIATIONS_MAX = 1_024;

export class Takeover implements Feature {
  readonly #predecessor: Predecessor;
  readonly #cluster: ClusterLayer;
  readonly #checks: NodeJS.Timeout;
  #protections: () => Protections;
  /** The latest initiation from each source during step 1, and undefined afterwards. */
  #initiations: Map<string, PuntMessage> | undefined = new Map();
  #isClosed = false;

  constructor(predecessor: Predecessor, cluster: ClusterLayer) {
    const { dataplane } = cluster;
    this.#predecessor = predecessor;
    this.#cluster = cluster;
    this.#protections = () => clusterProtections(cluster);
    this.#checks = setInterval(() => this.#checkProtections(), CHECK_MS);

    predecessor.punts.watch((punt) => this.#handlePunt(punt));
    void predecessor.ended.then(() => dataplane.activate());
    dataplane.events.watch(({ type }) => {
      if (type === 'activated' && !this.#isClosed) this.#handleActivation();
    });
  }

  /** Compares the networks and rules too. */
  watch(overlay: OverlayLayer): void {
    this.#protections = () => allProtections(overlay);
  }

  /** Call it when all layers are open. Resolves when this daemon forwards, and the previous run has ended. */
  async finish(): Promise<void> {
    const { dataplane, links, gossip, state } = this.#cluster;

    const hasHosts = (): boolean => hasFirstSync(gossip, state) && !this.#isAnyHostRestarting();
    await this.#waitFor(() => this.#hasRelays() && hasHosts() && this.#hasAllInitiations(), HOSTS_WAIT_MS);
    await waitAndSettle(SETTLE_MS, () => !dataplane.isStandby);
    if (this.#isClosed) return;

    this.#startHandshakes();
    await this.#waitFor(() => links.areSessionsPrepared, SESSIONS_WAIT_MS);

    dataplane.activate();
    await this.#predecessor.stop();
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#checks);
  }

  /** A host that is short of CPU waits for as long as the previous run forwards. */
  async #waitFor(isReady: () => boolean, limitMs: number): Promise<void> {
    const { dataplane, swim } = this.#cluster;
    const isDone = (): boolean => this.#isClosed || !dataplane.isStandby || isReady();
    await waitAndSettle(limitMs, isDone);
    await waitAndSettle(swim.lag.waitMs(monotonicMs(), 'firstSync'), isDone);
  }

  /** Searches for the relays that the previous run has needed. */
  #hasRelays(): boolean {
    const { relays } = this.#cluster.links;
    const missing = this.#predecessor.relayed.filter((host) => relays.relayOf(host) === undefined);
    for (const host of missing) relays.probe(host);
    return missing.length === 0;
  }

  /** A host behind a router uses its new session at once, so these hosts get their responses together. */
  #hasAllInitiations(): boolean {
    const mappings = [...this.#predecessor.mappings.values()];
    return mappings.every(({ ip, port }) => this.#initiations?.has(`${ip} ${port}`));
  }

  /** The frozen run of such a host has a session only with the frozen run of this one. */
  #isAnyHostRestarting(): boolean {
    const { downHosts, swim } = this.#cluster;
    return downHosts.remembered().some(({ name, state, sinceMs }) => {
      const mayForward = state === 'up' || wallMs() - sinceMs < LEASE_SECONDS * 1_000;
      return mayForward && !isUp(swim.member(name));
    });
  }

  #checkProtections(): void {
    const { dataplane, fastPath, log } = this.#cluster;
    const subject = changedSubject(this.#predecessor.protections, this.#protections());
    if (subject === undefined) return;

    log.info({}, `the tables of the previous run are outdated by a change of ${subject}`);
    dataplane.activate();
    void fastPath.takeOver();
  }

  #handleActivation(): void {
    clearInterval(this.#checks);
    void this.#predecessor.stop();
    this.#startHandshakes();
    this.#cluster.log.info({}, 'the data path takes over from the previous run');
  }

  #startHandshakes(): void {
    const waiting = this.#initiations?.values();
    if (waiting === undefined) return;
    this.#initiations = undefined;

    // A relay needs the mappings from its first moment, and a new session reveals them only later.
    const { reconciler } = this.#cluster.forwarding;
    for (const [host, mapping] of this.#predecessor.mappings) {
      const peer = reconciler.view.vtep(host)?.peer;
      if (peer !== undefined) reconciler.setMapping(peer, mapping);
    }

    this.#cluster.links.prepareSessions();
    for (const punt of waiting) this.#handlePunt(punt);
  }

  #handlePunt(punt: PuntMessage): void {
    const { dataplane, forwarding } = this.#cluster;
    const { ip, port, length } = punt;
    const bytes = fromHex(punt.hex);
    if (this.#initiations !== undefined && typeOf(bytes) === 'initiation') {
      if (this.#initiations.size < INITIATIONS_MAX) this.#initiations.set(`${ip} ${port}`, punt);
      return;
    }

    const relay = punt.relay && forwarding.reconciler.view.peerWith(punt.relay)?.peer;
    const isRelayUnknown = punt.relay !== undefined && relay === undefined;
    if (!isRelayUnknown) dataplane.handlePunt({ ip, port, bytes, length, relay });
  }
}
