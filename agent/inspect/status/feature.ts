/** Status of this host and its peers: API routes, metrics and checks. */
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Finding } from '../../platform/base/finding.ts';
import { thisMachine } from '../../platform/config/underlay.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { JoinProblems } from '../../cluster/gossip/join-problems.ts';
import { checkSeeds } from '../../cluster/gossip/port-checks.ts';
import { statusRoutes } from './api.ts';
import { memberMetrics, peerMetrics, transientDropMetrics } from './metrics.ts';
import { checkPathMtus, checkPeers } from './peer-checks.ts';
import { PeerView, countByState } from './peer-view.ts';
import { pingHost } from './ping.ts';
import type { PingParts } from './ping.ts';
import type { PeerViewParts } from './peer-view.ts';
import { statusOf } from './status-view.ts';
import type { StatusParts } from './status-view.ts';
import { TransientDrops } from './transient-drops.ts';

/** The interval at which drop counters are sampled, to tell drops after a change from lasting ones. */
const SAMPLE_SECONDS = 2;

export interface StatusFeatureOptions
  extends Omit<StatusParts, 'uptimeMs' | 'transientDrops'>, PeerViewParts, PingParts {
  readonly swim: SwimNode;
  readonly links: PeerViewParts['links'] & PingParts['links'];
  readonly joinProblems: Pick<JoinProblems, 'findings'>;
  readonly hostAddress: { findings(): Promise<readonly Finding[]> };
}

/** Hosts are probed in turn; after this time each live host was probed several times. */
const PROBED_AFTER_MS = 6_000;
const PROBED_PER_PEER_MS = 2_000;

export class StatusFeature implements Feature {
  readonly close = everySeconds(SAMPLE_SECONDS, () => this.#transientDrops());
  readonly routes;
  readonly metrics;
  readonly #options: StatusFeatureOptions;
  readonly #peers: PeerView;
  readonly #transient = new TransientDrops();

  constructor(options: StatusFeatureOptions) {
    const startedAtMs = monotonicMs();
    this.#options = options;
    this.#peers = new PeerView(options);
    const transientDrops = (): Record<string, number> => this.#transientDrops();
    this.metrics = [
      ...transientDropMetrics(transientDrops),
      ...memberMetrics(() => countByState(this.#peers.list())),
      ...peerMetrics(() => this.#peers.list()),
    ];
    this.routes = statusRoutes({
      status: () =>
        statusOf(
          { ...options, transientDrops, uptimeMs: () => monotonicMs() - startedAtMs },
          this.#peers.list(),
        ),
      peers: () => this.#peers.list(),
      ping: (nameOrAddress) => pingHost(options, nameOrAddress),
    });
  }

  #transientDrops(): Record<string, number> {
    return this.#transient.update(monotonicMs(), this.#options.dataplane.counters().drops);
  }

  async findings(): Promise<Finding[]> {
    const { running, swim, networks, echoes, joinProblems, hostAddress } = this.#options;
    const { join, gossipPort, dataPort, fastPathPort, underlayMtu } = running.now;
    const peers = this.#peers.list();
    const isAlone = !peers.some((peer) => peer.state === 'alive');
    const seeds = isAlone ? [...(await checkSeeds(join)), ...joinProblems.findings()] : [];
    return [
      ...seeds,
      ...checkPathMtus(peers, underlayMtu),
      ...checkPeers({
        peers,
        echoes: echoes(),
        tcpOnly: tcpOnly(swim),
        encrypted: new Set(
          networks().flatMap(({ name, encrypted, tap }) => (encrypted && tap ? [name] : [])),
        ),
        gossipPort,
        dataPort,
        fastPathPort,
        expectsPeers: join.length > 0,
        isCauseKnown: seeds.length + (await hostAddress.findings()).length > 0,
        ownIps: new Set(thisMachine.addresses().map(({ ip }) => ip)),
      }),
    ];
  }
}

/** Live hosts without a round-trip time. Only UDP probes measure it. */
function tcpOnly(swim: SwimNode): string[] {
  const members = swim.members();
  const patienceMs = Math.max(PROBED_AFTER_MS, members.length * PROBED_PER_PEER_MS);
  return members
    .filter(({ name, state, rttMs, stateChangeMs }) => {
      const isOld = monotonicMs() - stateChangeMs > patienceMs;
      return name !== swim.self.name && state === 'alive' && rttMs === undefined && isOld;
    })
    .map(({ name }) => name);
}
