/**
 * Moves a Node's gossip from port 7946, which version 0.3.0 uses and MetalLB needs, to the Nodes' own port.
 *
 * The firewalls of such a cluster may allow only the old port. A Node therefore starts there, and moves only
 * after other members have reached it at the new one. It also waits until no Node runs 0.3.0, because the
 * members would refuse a daemon that resumes at the old port for half a minute.
 */
import type { AddressQuery, AddressReport } from '../../../proto/enrolment/interface.ts';
import type { Rng } from '../../../proto/env.ts';
import { shuffle } from '../../../proto/rng.ts';
import { CAPABILITY, hasCapability } from '../../../proto/swim/meta.ts';
import type { Gossip } from '../../cluster/gossip/gossip.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { listedHosts } from '../../platform/base/findings/limits.ts';
import type { Log } from '../../platform/base/log.ts';
import { SerialQueue } from '../../platform/base/serial-queue.ts';
import { DEFAULT_GOSSIP_PORT, NODE_GOSSIP_PORT } from '../../platform/config/defaults.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { ClusterHost } from './cluster-host.ts';
import type { Token } from './secret.ts';

/** An attempt waits this long, and a random time for each member, so that few Nodes move at once. */
const PAUSE_MS = { min: 10_000, perMember: 500 };
/** Hosts that are no Nodes are often behind other firewalls, so more of them are asked. */
const WITNESSES_MAX = { nodes: 3, others: 12 };

export interface GossipPortParts {
  readonly host: Pick<ClusterHost, 'name' | 'members'>;
  /** The names of the Nodes. It is empty until they have been listed. */
  readonly nodes: Pick<ReadonlySet<string>, 'has'>;
  readonly gossip: Pick<Gossip, 'swim' | 'setPort'>;
  /** Throws OverlaydError. */
  readonly announce: (port: number) => void;
  readonly ask: (query: AddressQuery) => Promise<AddressReport | undefined>;
  readonly rng: Rng;
  readonly log: Log;
}

export class GossipPort implements Feature {
  readonly close = everySeconds(1, () => this.#poll());
  readonly #parts: GossipPortParts;
  readonly #queue = new SerialQueue();
  /** The time of the next attempt. It is infinite during an attempt. */
  #dueMs: number | undefined;
  #obstacle: string | undefined;

  constructor(parts: GossipPortParts) {
    this.#parts = parts;
  }

  /** A newcomer takes the old port if the creator of its token still has it, and if it is free. */
  async follow({ addresses: [creator] }: Token): Promise<void> {
    const port = creator?.port === DEFAULT_GOSSIP_PORT ? DEFAULT_GOSSIP_PORT : NODE_GOSSIP_PORT;
    await this.#move(port, () => Promise.resolve(true)).catch(() => undefined);
  }

  findings(): Finding[] {
    if (this.#obstacle === undefined) return [];
    return [
      {
        check: 'kubernetes',
        severity: 'warn',
        what: `this Node still uses the gossip port ${DEFAULT_GOSSIP_PORT}, which MetalLB needs: ${this.#obstacle}`,
        cure: `Open TCP and UDP ${NODE_GOSSIP_PORT} on all Nodes, which then move there by themselves. To stay, set OVERLAYD_GOSSIP_PORT to ${DEFAULT_GOSSIP_PORT} in the manifest.`,
      },
    ];
  }

  get #port(): number {
    return this.#parts.gossip.swim.self.addr.port;
  }

  #poll(): void {
    const { host, nodes, gossip, rng } = this.#parts;
    if (this.#port === NODE_GOSSIP_PORT || this.#dueMs === Infinity) return;
    const members = host.members();
    const up = [...members.values()].flatMap(({ name, addr }) =>
      addr === undefined || name === host.name ? [] : { witness: name, addr },
    );
    const isRollingOut = [...members.values()].some(({ name, isOutdated }) => isOutdated && nodes.has(name));
    const isAlone = up.length === 0 && members.size > 1;
    if (!members.has(host.name) || !nodes.has(host.name) || isRollingOut || isAlone) {
      this.#dueMs = undefined;
      return;
    }
    this.#dueMs ??= monotonicMs() + PAUSE_MS.min + rng.float() * PAUSE_MS.perMember * members.size;
    if (monotonicMs() < this.#dueMs) return;
    this.#dueMs = Infinity;
    // Earlier releases answer no query.
    const able = up.filter(({ witness }) => hasCapability(gossip.swim.member(witness)!, CAPABILITY.nat));
    shuffle(rng, able);
    const witnesses = [
      ...able.filter(({ witness }) => nodes.has(witness)).slice(0, WITNESSES_MAX.nodes),
      ...able.filter(({ witness }) => !nodes.has(witness)).slice(0, WITNESSES_MAX.others),
    ];
    void this.#move(NODE_GOSSIP_PORT, () => this.#isReachedBy(witnesses))
      .catch((error: Error) => this.#stay(error.message))
      .finally(() => (this.#dueMs = undefined));
  }

  async #isReachedBy(witnesses: readonly AddressQuery[]): Promise<boolean> {
    const reports = await Promise.all(
      witnesses.map((each) => this.#parts.ask({ ...each, port: NODE_GOSSIP_PORT })),
    );
    const failed = witnesses.flatMap(({ witness }, index) =>
      reports[index]?.isReached === true ? [] : witness,
    );
    if (failed.length > 0) this.#stay(`${listedHosts(failed)} did not reach it at port ${NODE_GOSSIP_PORT}`);
    return failed.length === 0;
  }

  #stay(why: string): void {
    if (this.#obstacle === undefined) this.#parts.log.warn({}, `gossip stays at port ${this.#port}: ${why}`);
    this.#obstacle = why;
  }

  #move(port: number, isReachable: () => Promise<boolean>): Promise<void> {
    const { gossip, announce, log } = this.#parts;
    return this.#queue.run(async () => {
      if (port === this.#port || !(await gossip.setPort(port, isReachable))) return;
      this.#obstacle = undefined;
      log.info({}, `gossip has moved to port ${port}`);
      try {
        announce(port);
      } catch (err) {
        log.warn({ err }, 'cannot store the gossip port, so the next start will use the earlier one');
      }
    });
  }
}
