/**
 * A simulated closed cluster of servers with public addresses, and of hosts behind port-translating routers.
 */
import { isStandIn } from '../../proto/stand-in.ts';
import { TABLE } from '../../proto/state/interface.ts';
import { encodeInterest, interestKey } from '../../proto/state/values/interest.ts';
import { CAPABILITY } from '../../proto/swim/meta.ts';
import { cheapIdentity } from './cheap-identity.ts';
import { ClosedCluster } from './closed-cluster.ts';
import { areTogether } from './closed-host.ts';
import type { ClosedHost, ClosedHostOptions } from './closed-host.ts';
import { GOOD_LINK } from './network.ts';
import type { SimRouter } from './router.ts';

export const WITH_RELAY = CAPABILITY.relay;

export class Homes extends ClosedCluster {
  readonly hosts: ClosedHost[] = [];
  /** The suspicions and deaths since `settle`, as "TYPE NAME". */
  readonly failures = new Set<string>();
  readonly #routers = new Map<SimRouter, number>();
  #lastRouterIp = 0;
  #lastVni = 4_096;

  constructor(seed?: number) {
    super(seed);
    this.sim.network.faults = { ...GOOD_LINK, latencyMs: 15, jitterMs: 5, chunkBytes: 8_000 };
    this.sim.onEvent = (event) => {
      if (event.type === 'suspect' || event.type === 'dead')
        this.failures.add(`${event.type} ${event.member.name}`);
    };
  }

  /** The first server founds the cluster. */
  server(name: string, options: Partial<ClosedHostOptions> = {}): ClosedHost {
    return this.#enrol(name, { ip: `203.0.113.${this.hosts.length + 1}`, ...options });
  }

  router(): SimRouter {
    const router = this.sim.network.addRouter(`router${this.#routers.size}`, this.#newRouterIp());
    this.#routers.set(router, 0);
    return router;
  }

  renumber(router: SimRouter): void {
    router.renumber(this.#newRouterIp());
  }

  /** Joins through the first server and takes a stand-in. All homes use the same private addresses. */
  home(name: string, router = this.router(), options: Partial<ClosedHostOptions> = {}): ClosedHost {
    const neighbours = this.#routers.get(router)!;
    this.#routers.set(router, neighbours + 1);
    const host = this.#enrol(name, { ip: `192.168.1.${10 + neighbours}`, router, ...options });
    const { name: witness, node } = this.hosts[0]!;
    let isReached: boolean | undefined;
    host.do((enrolment, now) =>
      enrolment.askAddress(now, { witness, addr: node.addr }, (report) => (isReached = report?.isReached)),
    );
    this.until(() => isReached !== undefined, 10_000);
    if (isReached !== false) throw new Error(`${witness} has not found the router of ${name}`);
    host.announceStandIn();
    return host;
  }

  /** Waits until the cluster has formed and is quiet. */
  settle(): void {
    if (!this.whole(45_000)) throw new Error(`the cluster of seed ${this.sim.seed} did not form`);
    this.sim.run(5_000);
    this.failures.clear();
  }

  /** Waits until these are the only members, and all see each other alive at the announced addresses. */
  whole(withinMs: number, hosts: readonly ClosedHost[] = this.hosts): boolean {
    return this.until(() => areAlive(hosts) && areTogether(hosts), withinMs);
  }

  /** Lets each host write a record, and waits until all hosts have all of these records. */
  sharesRecords(withinMs: number, hosts: readonly ClosedHost[] = this.hosts): boolean {
    const vni = ++this.#lastVni;
    for (const host of hosts)
      host.do((_enrolment, now) =>
        host.state.put(now, 0, TABLE.interest, interestKey(vni), encodeInterest()),
      );
    return this.until(
      () => hosts.every(({ state }) => state.interested(vni).length === hosts.length),
      withinMs,
    );
  }

  /**
   * Whether a datagram and a stream of membership both arrive, with the sender's announced address as their
   * source.
   */
  reaches(from: ClosedHost, to: ClosedHost): boolean {
    const before = this.sim.onEvent;
    const text = `from ${from.name} at ${this.sim.now}`;
    const arrived = new Set<boolean>();
    this.sim.onEvent = (event) => {
      before?.(event);
      if (event.type === 'user' && Buffer.from(event.bytes).toString() === text && event.node === from.name)
        arrived.add(event.reliable);
    };
    from.node.do((swim, now) => {
      swim.sendUser(now, to.node.announced, Buffer.from(text));
      swim.sendUserReliable(now, to.node.announced, Buffer.from(text));
    });
    const hasArrived = this.until(() => arrived.size === 2, 1_000);
    this.sim.onEvent = before;
    return hasArrived;
  }

  knowsRevocation({ state }: ClosedHost): boolean {
    return state.revocations.ofSelf(this.sim.now) !== undefined;
  }

  #enrol(name: string, options: Partial<ClosedHostOptions>): ClosedHost {
    const host = this.add(name, { identity: cheapIdentity(name), capabilities: WITH_RELAY, ...options });
    const [first] = this.hosts;
    if (first === undefined) host.found();
    else this.admit(host, first);
    this.hosts.push(host);
    return host;
  }

  #newRouterIp(): string {
    return `198.51.100.${++this.#lastRouterIp}`;
  }
}

/**
 * Whether each host sees all of them alive at their announced addresses, and has its uplinks to the servers
 * among them. `states` are those that count as alive.
 */
export function areAlive(hosts: readonly ClosedHost[], states: readonly string[] = ['alive']): boolean {
  return hosts.every((host) =>
    hosts.every(({ name, node: { announced } }) => {
      const member = host.node.swim.member(name);
      const needsUplink = isStandIn(host.node.announced.ip) && !isStandIn(announced.ip);
      const isConnected = !needsUplink || openUplinks(host).includes(name);
      return member?.addr.ip === announced.ip && states.includes(member.state) && isConnected;
    }),
  );
}

/** The names of the servers to which the host is connected. */
export const openUplinks = ({ enrolment }: ClosedHost): string[] =>
  enrolment.uplinks().flatMap(({ host, isOpen }) => (isOpen ? [host] : []));

export const counted = ({ enrolment }: ClosedHost, counter: string): number =>
  enrolment.counters().get(counter) ?? 0;
