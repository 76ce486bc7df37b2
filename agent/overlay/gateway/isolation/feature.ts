/**
 * Keeps containers away from the data, fast path and gossip ports of every host, and overlay containers away
 * from Docker's bridges. It also keeps other members from opening connections through the host link.
 *
 * A host recognises another one by its IP address, and a container's outbound traffic has the address of its
 * host. So the host of the container must drop such packets, whether or not it has an overlay network with a
 * gateway.
 *
 * This feature also turns on IP forwarding, because its table must restrict the forwarding first.
 */
import { existsSync, realpathSync } from 'node:fs';
import type { Member } from '../../../../proto/swim/interface.ts';
import { monotonicMs } from '../../../platform/base/clock.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { LastFailure } from '../../../platform/base/last-failure.ts';
import type { Log } from '../../../platform/base/log.ts';
import { reasonOf } from '../../../platform/base/reason.ts';
import { unwatchAll, watchBatched } from '../../../platform/base/signal.ts';
import type { Unwatch } from '../../../platform/base/signal.ts';
import { HOST_LINK } from '../../../platform/config/defaults.ts';
import type { RunningConfig } from '../../../platform/config/running.ts';
import { FAR_AWAY, thisMachine } from '../../../platform/config/underlay.ts';
import type { CloseOptions, Feature } from '../../../platform/feature/feature.ts';
import { repairMessage } from '../../../datapath/repair/messages.ts';
import type { Gossip } from '../../../cluster/gossip/gossip.ts';
import { otherMembers, watchAddresses } from '../../../cluster/gossip/members.ts';
import { listLinks } from '../../../platform/io/netlink/links.ts';
import type { Link } from '../../../platform/io/netlink/links.ts';
import { lookUpRoute } from '../../../platform/io/netlink/route-lookup.ts';
import type { JoinedNetworks } from '../../networks/local/joined.ts';
import type { DownHosts } from '../../../cluster/peers/down-hosts.ts';
import type { KnownPeers } from '../../../platform/store/known-peers.ts';
import { isForwarding } from '../kernel-settings.ts';
import { KernelWatch } from '../kernel-watch.ts';
import { Bridges, internalBridges } from './bridges.ts';
import { HeldPorts, clusterPorts } from './cluster-ports.ts';
import { IpForwarding } from './forwarding.ts';
import type { RuleFacts } from './rules.ts';
import { closedPorts, isolationContent, isolationTable } from './table.ts';

export interface IsolationOptions {
  readonly running: RunningConfig;
  readonly gossip: Pick<Gossip, 'swim' | 'changed' | 'addressMap'>;
  /** The ports of these hosts stay blocked for as long as the hosts are listed. */
  readonly downHosts: Pick<DownHosts, 'list'>;
  readonly known: Pick<KnownPeers, 'addresses'>;
  /** Containers on the TAP of a whole network can send frames straight to this host's kernel. */
  readonly joined: Pick<JoinedNetworks, 'list' | 'changed'>;
  readonly log: Log;
}

const AUDIT_SECONDS = 60;

export class IsolationFeature implements Feature {
  readonly #options: IsolationOptions;
  readonly #table = isolationTable();
  readonly #bridges = new Bridges();
  readonly #held = new HeldPorts(closedPorts());
  readonly #forwarding: IpForwarding;
  /** For each family whose forwarding is needed and was not turned on, the reason. */
  readonly #notForwarding = new Map<4 | 6, string>();
  #hasDockerStarted = false;
  #dockerBridges: readonly string[] = [];
  /** Undefined with `--host-link off`, and after `close`. */
  #unwatch: Unwatch | undefined;
  readonly #failure: LastFailure;

  constructor(options: IsolationOptions) {
    this.#options = options;
    this.#failure = new LastFailure(
      options.log,
      'cannot keep containers away from the data and gossip ports',
    );
    const { stateDir, hasHostLink, turnsOnForwarding } = options.running.now;
    this.#forwarding = new IpForwarding(stateDir, options.log);
    if (!hasHostLink) {
      this.#remove();
      return;
    }
    if (!turnsOnForwarding) this.#releaseForwarding();
    const { gossip, joined } = options;
    const kernel = new KernelWatch();
    this.#unwatch = unwatchAll(
      () => kernel.close(),
      joined.changed.watch(() => this.refresh()),
      watchAddresses(gossip, (members) =>
        members ? this.#attempt(() => this.#add(members)) : this.refresh(),
      ),
      watchBatched([kernel.changed], () => this.refresh(), {
        auditSeconds: AUDIT_SECONDS,
        isPending: () => this.#failure.error !== undefined && kernel.isSupported,
      }),
    );
    this.refresh();
  }

  get isInstalled(): boolean {
    return this.#unwatch !== undefined && this.#failure.error === undefined;
  }

  /** The names of Docker's bridges at the last refresh. */
  get dockerBridges(): readonly string[] {
    return this.#dockerBridges;
  }

  /** Brings the table up to date. Never throws. */
  refresh(): void {
    this.#attempt(() => this.#sync(listLinks()));
  }

  /** The container runtime calls this with the names of its bridges whenever it has listed its networks. */
  setContainerBridges(names: readonly string[]): void {
    this.#attempt(() => {
      const links = listLinks();
      this.#bridges.setContainerBridges(names, links);
      this.#sync(links);
    });
    this.#hasDockerStarted = true;
    if (this.#notForwarding.has(4)) this.ensureForwarding(4);
  }

  /** Turns on IP forwarding if it is off and the configuration allows that. Never throws. */
  ensureForwarding(family: 4 | 6): void {
    const { running, log } = this.#options;
    const before = this.#notForwarding.get(family);
    this.#notForwarding.delete(family);
    if (!running.now.turnsOnForwarding || this.#unwatch === undefined || isForwarding(family)) return;
    // dockerd sets the policy of FORWARD to DROP only if it turns on forwarding itself, and operators' rules
    // rely on that.
    if (family === 4 && !this.#hasDockerStarted && isDockerSocket(running.now.dockerSocket)) {
      this.#notForwarding.set(family, 'overlayd leaves that to dockerd, which has not responded yet');
      return;
    }
    try {
      const links = listLinks();
      this.#forwarding.turnOn(family, links, () => this.#sync(links));
      log.info(
        {},
        `turned on IPv${family} forwarding for containers; this host does not route between its other networks`,
      );
    } catch (err) {
      const why = `overlayd cannot turn it on: ${reasonOf(err)}`;
      if (why !== before) log.warn({ err }, `cannot turn on IPv${family} forwarding`);
      this.#notForwarding.set(family, why);
    }
  }

  /** Why the last `ensureForwarding` has left forwarding off against the configuration. */
  whyNotForwarding(family: 4 | 6): string | undefined {
    return this.#notForwarding.get(family);
  }

  findings(): Finding[] {
    if (this.#failure.error === undefined) return [];
    return [
      {
        check: 'isolation',
        severity: 'warn',
        what: `containers on this host may reach the data and gossip ports of the cluster's hosts, and other members may connect to this host's LAN: ${this.#failure.error.message}`,
        cure: 'Use Linux 5.1 or newer with the module nf_tables, and let no other program own the nftables table "inet overlayd".',
      },
    ];
  }

  close(options?: CloseOptions): void {
    this.#unwatch?.();
    this.#unwatch = undefined;
    if (options?.removeTaps === true) this.#remove();
  }

  /** Closes the ports of these members. The next audit finds the ports that they no longer have. */
  #add(members: readonly Member[]): void {
    const ports = [...clusterPorts(members, [], { ...this.#options.running.now, join: [], staticPeers: [] })];
    this.#held.list(ports);
    const add = ([name, keys]: [string, Set<string>]): boolean => this.#table.add(name, [...keys]);
    if (!this.isInstalled || !Object.entries(portSets(ports)).every(add)) this.#sync(listLinks());
  }

  #sync(links: readonly Link[]): void {
    const { running, gossip, known, downHosts, joined, log } = this.#options;
    const { dataPort, fastPathPort, gossipPort, publicAddr } = running.now;
    const down = downHosts.list().map(({ addr }) => ({ ip: addr, port: gossipPort }));
    const absent = [...known.addresses, ...down].flatMap(({ ip, port }) => [
      { ip, port },
      { ip: gossip.addressMap.toLocal(ip), port },
    ]);
    // Packets for this host's own public address are forwarded, and return if the NAT hairpins.
    const members = [...otherMembers(gossip.swim), ...(publicAddr === undefined ? [] : [gossip.swim.self])];
    const ports = [...this.#held.update(monotonicMs(), clusterPorts(members, absent, running.now))];
    const underlay = this.#underlay(links);
    this.#dockerBridges = this.#bridges.ofDocker(links, underlay);
    const hasHostLink = links.some(({ name }) => name === HOST_LINK);
    const content = isolationContent(
      { dataPort, fastPathPort, gossipPort, hasHostLink, ...this.#routingFacts(links, underlay) },
      {
        overlay_interfaces: new Set([HOST_LINK, ...joined.list().flatMap(({ tap }) => tap ?? [])]),
        other_bridges: new Set(this.#bridges.others(links, underlay)),
        ...portSets(ports),
      },
    );
    if (this.#table.sync(content)) log.warn({}, repairMessage(['the nftables table inet overlayd']));
  }

  #routingFacts(links: readonly Link[], underlay: ReadonlySet<string>): Pick<RuleFacts, 'routing'> {
    const families = this.#forwarding.guarded;
    if (families.length === 0) return {};
    const internal = internalBridges(links, underlay);
    const externalBridges = links.flatMap(({ kind, name }) =>
      kind === 'bridge' && !internal.includes(name) ? name : [],
    );
    return { routing: { families, externalBridges } };
  }

  /** The interfaces with this host's cluster addresses, or with a default route. */
  #underlay(links: readonly Link[]): Set<string> {
    const { advertiseAddr, dataPathAddr } = this.#options.running.now;
    const uplinks = Object.values(FAR_AWAY).map((to) => lookUpRoute({ to })?.device);
    const own = thisMachine.addresses().filter(({ ip }) => ip === advertiseAddr || ip === dataPathAddr);
    return new Set([
      ...links.flatMap(({ index, name }) => (uplinks.includes(index) ? name : [])),
      // An address can have a label such as "br0:1".
      ...own.map(({ interfaceName }) => interfaceName.split(':')[0]!),
    ]);
  }

  #attempt(update: () => void): void {
    if (this.#unwatch === undefined) return;
    try {
      update();
      this.#failure.clear();
    } catch (error) {
      this.#failure.record(error as Error);
    }
  }

  #releaseForwarding(): void {
    try {
      this.#forwarding.release(listLinks());
    } catch (err) {
      this.#options.log.warn({ err }, 'cannot turn off the IP forwarding that overlayd has turned on');
    }
  }

  #remove(): void {
    this.#releaseForwarding();
    try {
      this.#table.remove();
    } catch (err) {
      this.#options.log.warn({ err }, 'cannot remove the nftables table "inet overlayd"');
    }
  }
}

function portSets(ports: readonly string[]): Record<`cluster_ports${4 | 6}`, Set<string>> {
  return {
    cluster_ports4: new Set(ports.filter((key) => !key.includes(':'))),
    cluster_ports6: new Set(ports.filter((key) => key.includes(':'))),
  };
}

/**
 * Whether dockerd runs, or will be started through its socket. The package podman-docker links that path to
 * Podman's socket.
 */
function isDockerSocket(path: string | undefined): boolean {
  return path !== undefined && existsSync(path) && !realpathSync(path).endsWith('/podman.sock');
}
