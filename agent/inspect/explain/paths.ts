/**
 * Checks the underlay path to another host. The packet core cannot tell whether that host is down or its port
 * is blocked.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { isStandIn } from '../../../proto/stand-in.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import type { ForwardingView } from '../../../proto/view/forwarding.ts';
import { routerPortFix } from '../../platform/base/routers.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import type { DownHosts } from '../../cluster/peers/down-hosts.ts';
import type { PeerLinks } from '../../cluster/peers/links.ts';
import { mayBlameDataPort } from '../../cluster/peers/port-blame.ts';
import { hostDown, hostLate, noRelay, portBlocked } from './causes.ts';
import type { Cause } from './schemas.ts';

/**
 * Several probes are sent, so that one lost packet does not matter. Together they are shorter than the RPC
 * timeout.
 */
const PROBES = 5;
const PROBE_EVERY_MS = 300;

export interface PathsOptions {
  readonly self: string;
  readonly dataPort: number;
  readonly swim: Pick<SwimNode, 'self' | 'member' | 'lag'>;
  readonly gossip: Pick<Gossip, 'ping'>;
  readonly links: Pick<PeerLinks, 'echo' | 'relays'>;
  readonly view: Pick<ForwardingView, 'vtep' | 'peerAt'>;
  readonly downHosts: Pick<DownHosts, 'list'>;
}

export class Paths {
  readonly #options: PathsOptions;

  constructor(options: PathsOptions) {
    this.#options = options;
  }

  /** Returns a cause if the host is down. `container` names the container that the user asked about. */
  down(host: string, container?: string): Cause | undefined {
    const { swim, downHosts } = this.#options;
    const since = downHosts.list().find(({ name }) => name === host)?.since;
    return since !== undefined || swim.member(host)?.state === 'dead'
      ? hostDown(host, since, container)
      : undefined;
  }

  /** Returns a cause if the host responds to gossip, but UDP between the two hosts' data ports is blocked. */
  async blocked(host: string): Promise<Cause | undefined> {
    const { self, dataPort, swim, gossip, links, view } = this.#options;
    const vtep = view.vtep(host);
    if (vtep === undefined || links.relays.relayOf(host) !== undefined) return undefined;
    if (isStandIn(vtep.ip) && isStandIn(swim.self.addr.ip)) return noRelay(host);
    // In a large cluster the periodic checks may be minutes old, so probe the path again.
    const answers = new Set<'data' | 'aside' | 'gossip'>();
    const { promise: opened, resolve: onOpen } = Promise.withResolvers<void>();
    for (let probe = 0; probe < PROBES; probe++) {
      const isSent = links.echo.ping(host, (_, aside) => {
        answers.add(aside ? 'aside' : 'data');
        if (!aside) onOpen();
      });
      if (!isSent) return undefined;
      gossip.ping(host, PROBES * PROBE_EVERY_MS, () => answers.add('gossip'));
      await Promise.race([opened, sleep(PROBE_EVERY_MS)]);
      if (answers.has('data')) return undefined;
    }
    if (answers.size === 0) return undefined;
    if (!mayBlameDataPort(swim.lag, links.echo, host)) return hostLate(self, host);

    const isAcrossRouter = this.isAcrossRouter(host);
    const isHere = isAcrossRouter ? isStandIn(vtep.ip) : answers.has('aside');
    const cause = isHere ? portBlocked(host, self, dataPort) : portBlocked(self, host, vtep.port);
    const detail = `No UDP passes through the router between ${self} and ${host}.`;
    return isAcrossRouter ? { ...cause, detail, fix: routerPortFix(host, vtep, dataPort, self) } : cause;
  }

  isAcrossRouter(host: string): boolean {
    const { view } = this.#options;
    const vtep = view.vtep(host);
    return vtep !== undefined && view.peerAt(vtep)?.isAcrossRouter === true;
  }

  answersGossip(host: string): Promise<boolean> {
    const waitMs = PROBES * PROBE_EVERY_MS;
    const answered = new Promise<boolean>((resolve) =>
      this.#options.gossip.ping(host, waitMs, () => resolve(true)),
    );
    return Promise.race([answered, sleep(waitMs, false)]);
  }
}
