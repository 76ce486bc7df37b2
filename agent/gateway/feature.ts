/**
 * This host as the gateway of its containers: rows for the core, and in the kernel the host link, its routes and firewall rules.
 *
 * All of it follows from the networks that this host takes part in. Others may take rules away: `iptables -F`, a restart of dockerd. So it
 * is compared within five seconds after any change in the kernel, and each minute. A comparison without a change starts no program.
 */
import { afterChange } from '../base/beat.ts';
import type { Finding } from '../base/finding.ts';
import type { Log } from '../base/log.ts';
import type { RunningConfig } from '../config/running.ts';
import { defaultTapMtu } from '../config/underlay.ts';
import { ipFamily } from '../config/address.ts';
import { HOST_LINK } from '../config/defaults.ts';
import type { Dataplane } from '../dataplane/dataplane.ts';
import type { CloseOptions, Feature } from '../feature/feature.ts';
import { hostLinkRoutes, localRoutes } from '../networks/local-routes.ts';
import { failureCause, noGatewayCause, overlapCause, userGatewayCause } from './causes.ts';
import type { Cause } from './causes.ts';
import type { Chain } from './chains.ts';
import { remoteAddresses } from './remote-addresses.ts';
import { Egress } from './egress.ts';
import { foreignFindings } from './foreign/findings.ts';
import { HostLink, hostLinkExists } from './host-link.ts';
import { KernelWatch } from './kernel-watch.ts';
import type { NatListener } from './nat-changes.ts';
import { planGateways } from './plan.ts';
import type { GatewayNetwork, GatewayRow, Link, Reachable, GatewayPlan } from './plan.ts';

export interface GatewayOptions {
  readonly running: RunningConfig;
  readonly dataplane: Dataplane;
  /** Those that this host takes part in. */
  readonly networks: () => readonly GatewayNetwork[];
  /** Underlay addresses of the others. */
  readonly hosts: () => readonly string[];
  /** Another number after each change of them. */
  readonly hostsVersion: () => number;
  /** Further ones that stand while there is a host link; after a change: `refresh`. */
  readonly chains?: (family: 4 | 6) => readonly Chain[];
  /** Further addresses that this host's kernel leads to the packet core. */
  readonly addresses?: () => readonly string[];
  /** The endpoints of the Docker driver on this host, each with the ID of its network. */
  readonly endpoints: ReadonlyMap<string, { readonly overlay: string }>;
  /** Whether a container or machine may have the address on the network with this ID. */
  readonly isHeld: (network: string, ip: string) => boolean;
  /** Receives every NAT rule that is added, removed or repaired on this host. `refresh` waits for it. */
  readonly onNatChange?: NatListener;
  /** Called when the host link exists, before it carries traffic. */
  readonly onLinkOpen: () => void;
  readonly log: Log;
}

const PACE = { seconds: 5, auditSeconds: 60 };
const FAMILIES = [4, 6] as const;
const NO_NETWORK = -1;

export class GatewayFeature implements Feature {
  readonly #options: GatewayOptions;
  readonly #link: HostLink;
  readonly #exits: readonly Egress[];
  readonly #isOn: boolean;
  #stopAudits: () => void = () => undefined;
  #watch: KernelWatch | undefined;
  /** The last turn, and one that has not begun: whoever wants another one gets that. */
  #last: Promise<void> = Promise.resolve();
  #next: Promise<void> | undefined;
  /** Rows that the core has: network and subnet, by both. */
  #told = new Map<string, GatewayRow>();
  #refused: GatewayPlan['refused'] = [];
  /** Subnets that had a link since the start. */
  readonly #known = new Set<string>();
  #isClosed = false;

  constructor(options: GatewayOptions) {
    const { running, dataplane } = options;
    const { underlayMtu, dataPathAddr, hasHostLink } = running.now;
    const mtu = defaultTapMtu(underlayMtu, ipFamily(dataPathAddr), false);
    this.#options = options;
    this.#isOn = hasHostLink;
    this.#link = new HostLink({ dataplane, mtu });
    this.#exits = FAMILIES.map(
      (family) =>
        new Egress({
          family,
          link: this.#link,
          source: () => running.now.advertiseAddr,
          chains: () => options.chains?.(family) ?? [],
          onNatChange: (change) => options.onNatChange?.(change),
          onLinkOpen: options.onLinkOpen,
          log: options.log,
        }),
    );
    if (!hasHostLink) return;
    const watch = new KernelWatch();
    this.#watch = watch;
    this.#stopAudits = afterChange(
      // The networks also change when a machine takes a gateway address, and when the last container leaves.
      () => `${watch.version} ${options.hostsVersion()} ${JSON.stringify(options.networks())}`,
      () => void this.refresh(),
      { ...PACE, isPending: () => !watch.isSupported || !this.#isSettled() },
    );
    dataplane.onEvent((event) => {
      if (event.type !== 'tap-gone' || event.port !== dataplane.hostLink.port) return;
      this.#link.release().then(
        () => this.refresh(),
        (err: unknown) => options.log.warn({ err }, 'cannot close the port of the deleted host link'),
      );
    });
  }

  /** Never rejects. Networks may have changed; it is done when what they need stands, or has failed. */
  refresh(): Promise<void> {
    if (this.#isClosed) return this.#last;
    this.#next ??= this.#last = this.#last.then(() => {
      this.#next = undefined;
      return this.#follow();
    });
    return this.#next;
  }

  /** The networks for which this host has, or could have, a gateway. */
  networks(): readonly GatewayNetwork[] {
    return this.#isOn ? this.#options.networks() : [];
  }

  /** Address families by which containers of the network get out by this host, as things stand. */
  exitsNow(id: string): readonly (4 | 6)[] {
    return this.#links.filter((link) => link.id === id).map(({ family }) => family);
  }

  /** The address families for which a starting container gets its default route and its ports, after all changes until now. */
  async exitsOf(id: string): Promise<readonly (4 | 6)[]> {
    if (this.#isOn) await this.refresh();
    return this.#exits
      .flatMap((exit) => exit.expected)
      .flatMap((link) => (link.id === id ? link.family : []));
  }

  /** Why this host is not the gateway of the network with this ID; undefined if it is. */
  whyNoGateway(id: string): Cause | undefined {
    if (this.exitsNow(id).length > 0) return undefined;
    const { networks, isHeld } = this.#options;
    const own = networks().filter((network) => network.id === id);
    const name = own[0]?.name ?? id;
    const refused = this.#refused.find(({ network }) => network === name);
    if (refused !== undefined) return overlapCause(refused);
    for (const network of own) {
      const { gateway, userGateway } = network;
      if (userGateway !== undefined) return userGatewayCause(network, isHeld(id, userGateway));
      const failure =
        gateway === undefined ? undefined : this.#exits[FAMILIES.indexOf(ipFamily(gateway))]?.failure;
      if (failure !== undefined) return failureCause(network, failure);
    }
    return noGatewayCause(name);
  }

  async findings(): Promise<Finding[]> {
    // Rules that were just lost would look like the fault of another program.
    if (this.#isOn) await this.refresh();
    const { networks, endpoints, isHeld, running } = this.#options;
    const used = new Set(Array.from(endpoints.values(), ({ overlay }) => overlay));
    const cutOff = (severity: Finding['severity'], { why, cure }: Cause): Finding => ({
      check: 'host-link',
      severity,
      what: `containers on this host have no outbound access: ${why}`,
      cure,
    });
    const unheld = networks().filter(
      ({ id, userGateway }) => userGateway !== undefined && used.has(id) && !isHeld(id, userGateway),
    );
    const { advertiseAddr } = running.now;
    return [
      ...this.#refused.map((refused) => cutOff('info', overlapCause(refused))),
      ...unheld.map((network) => cutOff('warn', userGatewayCause(network, false))),
      ...this.#exits.flatMap((exit) => [
        ...exit.findings(),
        ...(exit.failure === undefined ? foreignFindings(exit.working, advertiseAddr) : []),
      ]),
    ];
  }

  async close(options?: CloseOptions): Promise<void> {
    this.#stopAudits();
    this.#watch?.close();
    this.#isClosed = true;
    await this.#last;
    if (options?.removeTaps !== true) return;
    for (const exit of this.#exits) await exit.sync([]);
    // The data path removes only the interfaces that this run has opened.
    const { taps, hostLink } = this.#options.dataplane;
    if (!taps.has(hostLink.port)) await this.#removeLeftover();
  }

  get #links(): Link[] {
    return this.#exits.flatMap((exit) => exit.working);
  }

  /** Nothing is to be tried again. */
  #isSettled(): boolean {
    return this.#refused.length === 0 && this.#exits.every((exit) => exit.isSettled);
  }

  async #follow(): Promise<void> {
    if (this.#isClosed) return;
    const { networks } = this.#options;
    const linked = new Set(hostLinkRoutes());
    for (const subnet of linked) this.#known.add(subnet);
    const wanted = this.#isOn
      ? planGateways(networks(), this.#reached(), linked, this.#known)
      : { rows: [], links: [], refused: [] };
    this.#refused = wanted.refused;
    const all = this.#isOn ? [...wanted.links, ...(this.#options.addresses?.() ?? []).map(linkTo)] : [];
    for (const exit of this.#exits) await exit.sync(all);
    if (!this.#isOn && hostLinkExists()) await this.#removeLeftover();
    this.#tell(wanted.rows);
  }

  async #removeLeftover(): Promise<void> {
    await this.#link
      .removeLeftover()
      .catch((err: unknown) => this.#options.log.warn({ err }, `${HOST_LINK} could not be removed`));
  }

  #reached(): Reachable {
    return { routes: localRoutes(), hosts: this.#options.hosts(), remoteAddresses };
  }

  /** All rows each time: the core drops them with a network that gets another number. */
  #tell(wanted: readonly GatewayRow[]): void {
    const { dataplane, networks } = this.#options;
    const here = new Set(networks().map(({ index }) => index));
    const rows = new Map(
      wanted.filter(({ network }) => here.has(network)).map((row) => [`${row.network} ${row.subnet}`, row]),
    );
    // With one row of a network goes that of the other family, which is put again.
    const gone = new Set(
      [...this.#told].flatMap(([key, { network }]) => (here.has(network) && !rows.has(key) ? [network] : [])),
    );
    dataplane.apply([
      ...[...gone].map((network) => ({ op: 'gateway-del', network }) as const),
      ...[...rows.values()].map((row) => ({
        ...row,
        hasExit: this.#links.some((link) => link.network === row.network && link.subnet === row.subnet),
      })),
    ]);
    this.#told = rows;
  }
}

/** To an address of no network. */
function linkTo(ip: string): Link {
  const family = ipFamily(ip);
  return {
    network: NO_NETWORK,
    id: '',
    family,
    subnet: `${ip}/${family === 4 ? 32 : 128}`,
    masquerade: false,
  };
}
