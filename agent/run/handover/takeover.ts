/**
 * Decides when the new daemon of a handover ends its standby.
 *
 * 1. It fills its tables, and waits for the hosts that are restarting too, or must reconnect from home.
 * 2. It prepares a session with each peer (proto/tunnel/peer-sessions.ts).
 * 3. It activates its data path, and tells the previous run to stop. Both forward for a moment, which loses
 *    fewer packets than a wait for the response would.
 *
 * It returns from step 2 to step 1 when it has a new reason to wait (takeover-steps.ts). Step 3 comes at once
 * if the previous run ends or hangs, if its tables are outdated (protections.ts), or if a peer uses a new
 * session.
 */
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { fromHex } from '../../../proto/bytes.ts';
import type { Address } from '../../../proto/env.ts';
import { isUp } from '../../../proto/swim/peer.ts';
import { typeOf } from '../../../proto/tunnel/messages.ts';
import { monotonicMs, wallMs } from '../../platform/base/clock.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import { hasFirstSync } from '../first-sync.ts';
import type { ClusterLayer } from '../layers/cluster.ts';
import type { OverlayLayer } from '../layers/overlay.ts';
import { LEASE_SECONDS } from './frozen-run.ts';
import type { PuntMessage } from './messages.ts';
import type { Predecessor } from './predecessor.ts';
import { allProtections, changedSubject, clusterProtections } from './protections.ts';
import type { Protections } from './protections.ts';
import { TakeoverSteps } from './takeover-steps.ts';
import type { TakeoverFacts } from './takeover-steps.ts';

const STEP_MS = 20;
const CHECK_MS = 50;
const INITIATIONS_MAX = 1_024;

const sourceOf = ({ ip, port }: Address): string => `${ip} ${port}`;

export class Takeover implements Feature {
  readonly #predecessor: Predecessor;
  readonly #cluster: ClusterLayer;
  readonly #checks: NodeJS.Timeout;
  #protections: () => Protections;
  /** The latest initiation from each source during step 1, and undefined in the other steps. */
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
    const { dataplane } = this.#cluster;
    const steps = new TakeoverSteps(monotonicMs());

    while (dataplane.isStandby && !this.#isClosed) {
      const facts = this.#facts();
      this.#forgetInitiationsOf(facts.restarting);
      const step = steps.next(monotonicMs(), facts);
      if (step === 'activate') break;

      if (step === 'prepare sessions') this.#startHandshakes();
      else this.#holdHandshakes();
      await sleep(STEP_MS);
      // After a stall of this process, the timer comes before the gossip that has arrived meanwhile.
      await setImmediate();
    }
    if (this.#isClosed) return;

    dataplane.activate();
    await this.#predecessor.stop();
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#checks);
  }

  #facts(): TakeoverFacts {
    const { links, gossip, state, swim } = this.#cluster;
    return {
      restarting: this.#restartingHosts(),
      hasTables: this.#hasRelays() && hasFirstSync(gossip, state) && this.#hasAllInitiations(),
      areSessionsPrepared: links.areSessionsPrepared,
      lagMs: swim.lag.waitMs(monotonicMs(), 'firstSync'),
    };
  }

  /** Searches for the relays that the previous run has needed. */
  #hasRelays(): boolean {
    const { relays } = this.#cluster.links;
    const missing = this.#predecessor.relayed.filter((host) => relays.relayOf(host) === undefined);
    for (const host of missing) relays.probe(host);
    return missing.length === 0;
  }

  /** A host behind a router begins a handshake when it has reconnected. */
  #hasAllInitiations(): boolean {
    const waiting = this.#initiations;
    const mappings = [...this.#predecessor.mappings.values()];
    return waiting === undefined || mappings.every((mapping) => waiting.has(sourceOf(mapping)));
  }

  /** The run that has sent such an initiation has ended, so a response would prepare a useless session. */
  #forgetInitiationsOf(hosts: readonly string[]): void {
    const { view } = this.#cluster.forwarding.reconciler;
    for (const host of hosts) {
      // A host that this run has not seen yet may just be reconnecting.
      const vtep = view.vtep(host);
      if (vtep === undefined) continue;

      const mapping = this.#predecessor.mappings.get(host);
      for (const [source, { ip }] of this.#initiations ?? []) {
        const isSender = mapping === undefined ? ip === vtep.ip : source === sourceOf(mapping);
        if (isSender) this.#initiations?.delete(source);
      }
    }
  }

  #restartingHosts(): string[] {
    const { downHosts, swim } = this.#cluster;
    return downHosts.remembered().flatMap(({ name, state, sinceMs }) => {
      const mayForward = state === 'up' || wallMs() - sinceMs < LEASE_SECONDS * 1_000;
      return mayForward && !isUp(swim.member(name)) ? name : [];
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

  /** A peer in standby that has a session with this run could end the standby of both. */
  #holdHandshakes(): void {
    this.#initiations ??= new Map();
    this.#cluster.links.holdSessions();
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
      if (this.#initiations.size < INITIATIONS_MAX) this.#initiations.set(sourceOf(punt), punt);
      return;
    }

    const relay = punt.relay && forwarding.reconciler.view.peerWith(punt.relay)?.peer;
    const isRelayUnknown = punt.relay !== undefined && relay === undefined;
    if (!isRelayUnknown) dataplane.handlePunt({ ip, port, bytes, length, relay });
  }
}
