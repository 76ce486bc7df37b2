/**
 * Keeps containers away from the data and gossip ports of all hosts, and overlay containers away from Docker's bridges.
 *
 * A host recognises another one by its IP address, and a container's outbound traffic has the address of its host. So the host of the
 * container must drop such packets, whether or not it has an overlay network with a gateway.
 */
import { TABLE } from '../../../proto/state/interface.ts';
import type { StateChange } from '../../../proto/state/interface.ts';
import type { SwimNode } from '../../../proto/swim/interface.ts';
import { afterChange } from '../../base/beat.ts';
import { monotonicMs } from '../../base/clock.ts';
import type { Finding } from '../../base/finding.ts';
import type { Log } from '../../base/log.ts';
import { HOST_LINK } from '../../config/defaults.ts';
import type { RunningConfig } from '../../config/running.ts';
import { FAR_AWAY, thisMachine } from '../../config/underlay.ts';
import type { DockerNetwork } from '../../docker/client/schemas.ts';
import type { CloseOptions, Feature } from '../../feature/feature.ts';
import { otherMembers } from '../../gossip/members.ts';
import { listLinks } from '../../io/links.ts';
import type { Link } from '../../io/links.ts';
import { lookUpRoute } from '../../io/route-lookup.ts';
import type { JoinedNetworks } from '../../networks/joined.ts';
import type { DownHosts } from '../../peers/down-hosts.ts';
import type { KnownPeers } from '../../store/known-peers.ts';
import { KernelWatch } from '../kernel-watch.ts';
import { Bridges } from './bridges.ts';
import { HeldPorts, clusterPorts } from './cluster-ports.ts';
import { IsolationTable } from './table.ts';

export interface IsolationOptions {
  readonly running: RunningConfig;
  readonly swim: Pick<SwimNode, 'self' | 'members' | 'version'>;
  readonly known: Pick<KnownPeers, 'addresses'>;
  /** Containers on the TAP of a whole network can send frames straight to this host's kernel. */
  readonly joined: Pick<JoinedNetworks, 'list' | 'onChange'>;
  readonly log: Log;
}

const PACE = { seconds: 1, auditSeconds: 60 };
/** Hosts join in bursts. */
const SOON_MS = 50;

export class IsolationFeature implements Feature {
  readonly #options: IsolationOptions;
  readonly #table = new IsolationTable();
  readonly #bridges = new Bridges();
  readonly #held = new HeldPorts(this.#table.closedPorts());
  /** Undefined with `--host-link off`, and after `close`. */
  #watch: KernelWatch | undefined;
  #stopAudits: () => void = () => undefined;
  #soon: NodeJS.Timeout | undefined;
  #failure: Error | undefined;
  #downHosts: Pick<DownHosts, 'list'> | undefined;

  constructor(options: IsolationOptions) {
    this.#options = options;
    if (!options.running.now.hasHostLink) {
      this.#remove();
      return;
    }
    const watch = new KernelWatch();
    this.#watch = watch;
    this.#stopAudits = afterChange(
      () => watch.version + options.swim.version,
      () => this.refresh(),
      { ...PACE, isPending: () => this.#failure !== undefined && watch.isSupported },
    );
    options.joined.onChange(() => this.refresh());
    this.refresh();
  }

  /** The ports of these hosts stay closed for as long as the hosts are listed. */
  includeDownHosts(hosts: Pick<DownHosts, 'list'>): void {
    this.#downHosts = hosts;
  }

  /** Brings the table up to date. Never throws. */
  refresh(): void {
    this.#attempt(() => this.#sync(listLinks()));
  }

  /** `networks`: all networks of Docker. */
  setDockerNetworks(networks: readonly DockerNetwork[]): void {
    this.#attempt(() => {
      const links = listLinks();
      this.#bridges.setDockerNetworks(networks, links);
      this.#sync(links);
    });
  }

  handleChanges(changes: readonly StateChange[]): void {
    if (!changes.some(({ table }) => table === TABLE.vtep)) return;
    this.#soon ??= setTimeout(() => {
      this.#soon = undefined;
      this.refresh();
    }, SOON_MS).unref();
  }

  findings(): Finding[] {
    if (this.#failure === undefined) return [];
    return [
      {
        check: 'isolation',
        severity: 'warn',
        what: `containers on this host may reach the data and gossip ports of the cluster's hosts: ${this.#failure.message}`,
        cure: 'Use Linux 5.1 or newer with the module nf_tables, and let no other program own the nftables table "inet overlayd".',
      },
    ];
  }

  close(options?: CloseOptions): void {
    this.#stopAudits();
    this.#watch?.close();
    this.#watch = undefined;
    clearTimeout(this.#soon);
    if (options?.removeTaps === true) this.#remove();
  }

  #sync(links: readonly Link[]): void {
    const { running, swim, known, joined, log } = this.#options;
    const { dataPort, gossipPort } = running.now;
    const down = (this.#downHosts?.list() ?? []).map(({ addr }) => ({ ip: addr, port: gossipPort }));
    const absent = [...known.addresses, ...down];
    const ports = [
      ...this.#held.update(monotonicMs(), clusterPorts(otherMembers(swim), absent, running.now)),
    ];
    const isWritten = this.#table.sync(
      { dataPort, gossipPort, hasHostLink: links.some(({ name }) => name === HOST_LINK) },
      {
        overlay_interfaces: new Set([HOST_LINK, ...joined.list().flatMap(({ tap }) => tap ?? [])]),
        other_bridges: new Set(this.#bridges.others(links, this.#underlay(links))),
        cluster_ports4: new Set(ports.filter((key) => !key.includes(':'))),
        cluster_ports6: new Set(ports.filter((key) => key.includes(':'))),
      },
    );
    if (isWritten) log.debug({ count: ports.length }, 'the nftables table "inet overlayd" was written');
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
    if (this.#watch === undefined) return;
    try {
      update();
      this.#failure = undefined;
    } catch (error) {
      const err = error as Error;
      if (this.#failure?.message !== err.message)
        this.#options.log.warn({ err }, 'cannot sync containers away from the data and gossip ports');
      this.#failure = err;
    }
  }

  #remove(): void {
    try {
      this.#table.remove();
    } catch (err) {
      this.#options.log.warn({ err }, 'cannot remove the nftables table "inet overlayd"');
    }
  }
}
