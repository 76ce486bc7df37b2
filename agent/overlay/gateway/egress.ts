/**
 * Outbound access for one address family: the firewall rules, and the routes through the host link. The rules
 * keep outsiders out of the overlay networks, so they are installed before the routes and removed after them.
 *
 * A failed update removes nothing: a subnet whose route exists keeps working with the rules that it has.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { LastFailure } from '../../platform/base/last-failure.ts';
import type { Log } from '../../platform/base/log.ts';
import { setAndRestart, setting } from '../../platform/base/setting.ts';
import { HOST_LINK } from '../../platform/config/defaults.ts';
import type { HostConntrack } from '../../platform/conntrack/host.ts';
import type { TableContent, TableKeeper } from '../../platform/io/netfilter/nft-keeper.ts';
import { USER_NAMESPACE, isInUserNamespace } from '../../platform/io/user-namespace.ts';
import { repairMessage } from '../../datapath/repair/messages.ts';
import { hostLinkRoutes, ipv6DefaultDevices } from '../networks/subnets/local-routes.ts';
import { HOST_SOURCE_CHAIN } from './chains.ts';
import type { Chain } from './chains.ts';
import { clientContent, clientTable } from './client-table.ts';
import type { PolicedTargets } from './client-table.ts';
import { Firewall } from './firewall.ts';
import type { Leftover } from './firewall.ts';
import type { GatewayDns } from './gateway-dns.ts';
import { hostLinkExists } from './host-link.ts';
import type { HostLink } from './host-link.ts';
import { IPTABLES_MISSING, IPTABLES_UNUSABLE, iptablesProgram } from './iptables.ts';
import type { IsolationFeature } from './isolation/feature.ts';
import { forwardingFix, isIpv6Off } from './kernel-settings.ts';
import { meshContent, meshTable } from './mesh-table.ts';
import type { ShownPorts } from './mesh-table.ts';
import { overruledBanFindings } from './overruled.ts';
import { chainsFor } from './rules.ts';
import type { GatewayTarget } from './rules.ts';
import { outbound } from './plan.ts';
import type { Link } from './plan.ts';

const IPV6_OFF = 'OVL_IPV6_OFF';
/** The error codes of failures that last until the operator acts. */
const PERMANENT_FAILURES = [IPV6_OFF, IPTABLES_MISSING, IPTABLES_UNUSABLE];

export interface EgressOptions {
  readonly family: 4 | 6;
  readonly link: HostLink;
  readonly hasHairpin: boolean;
  /** The address that this host advertises. */
  readonly source: () => string;
  /** The chains of published ports. */
  readonly chains: () => readonly Chain[];
  readonly shown: () => ShownPorts | undefined;
  readonly policed: () => PolicedTargets | undefined;
  readonly dns: Pick<GatewayDns, 'update'>;
  readonly conntrack: HostConntrack;
  readonly isolation: Pick<
    IsolationFeature,
    'refresh' | 'ensureForwarding' | 'whyNotForwarding' | 'dockerBridges'
  >;
  readonly log: Log;
}

export class Egress {
  readonly #options: EgressOptions;
  readonly #firewall: Firewall;
  readonly #failure: LastFailure;
  readonly #meshTable: TableKeeper;
  readonly #meshFailure: LastFailure;
  readonly #clientTable: TableKeeper;
  readonly #clientFailure: LastFailure;
  /** Why the kernel refused rules of published ports. */
  #refused: Error | undefined;
  /** The kernel may contain rules or routes of overlayd. */
  #mayHaveRules = hostLinkExists();
  #desired: readonly Link[] = [];
  #working: readonly Link[] = [];

  constructor(options: EgressOptions) {
    this.#options = options;
    this.#failure = new LastFailure(
      options.log,
      `cannot update the firewall rules and routes for outbound access with IPv${options.family}`,
    );
    this.#firewall = new Firewall(options.family, options.conntrack, (rule) =>
      options.log.warn({}, overruledMessage(options.family, rule)),
    );
    this.#meshTable = meshTable(options.family);
    this.#meshFailure = new LastFailure(options.log, meshFailure(options.family));
    this.#clientTable = clientTable(options.family);
    this.#clientFailure = new LastFailure(options.log, clientFailure(options.family));
  }

  /**
   * Whether periodic syncs are unnecessary: nothing needs a retry, and the kernel reports rule changes
   * (legacy iptables does not).
   */
  get isSettled(): boolean {
    if ((this.#refused ?? this.#firewall.leftover ?? this.#clientFailure.error) !== undefined) return false;
    if (!this.showsBackends && !isRefusedInUserNamespace(this.#meshFailure.error)) return false;
    if (this.#failure.error !== undefined) return codeOf(this.#failure.error) === IPV6_OFF;
    return this.#working.length === 0 || this.#firewall.variant === 'nft';
  }

  /** Whether the firewall sees the backend of a mesh port instead of its virtual IP. */
  get showsBackends(): boolean {
    return this.#meshFailure.error === undefined;
  }

  /** Why the last update failed. */
  get failure(): Error | undefined {
    return this.#failure.error;
  }

  /** The links that pass traffic. */
  get working(): readonly Link[] {
    return this.#working;
  }

  /**
   * The links that work or are expected to after the next attempt. Docker sets a container's default route
   * and ports only when the container starts, so a temporary failure must not withhold them.
   */
  get expected(): readonly Link[] {
    return PERMANENT_FAILURES.includes(codeOf(this.#failure.error)) ? this.#working : this.#desired;
  }

  /**
   * Installs the rules and routes for these links, ignoring those of the other address family. Never rejects.
   */
  async sync(links: readonly Link[]): Promise<void> {
    const desired = links.filter(({ family }) => family === this.#options.family);
    try {
      if (desired.length > 0) await this.#install(desired);
      else if (this.#mayHaveRules) await this.#clear();
      this.#working = desired;
      this.#failure.clear();
    } catch (error) {
      const routes = hostLinkRoutes();
      this.#working = desired.filter(({ subnet }) => routes.includes(subnet));
      this.#failure.record(error as Error);
    }
    this.#desired = desired;
  }

  async #install(links: readonly Link[]): Promise<void> {
    const { family, link, source, chains, dns, hasHairpin, log } = this.#options;
    const subnets = links.map(({ subnet }) => subnet);
    this.#mayHaveRules = true;
    link.open();
    // The isolation rules must cover the new interface before its first route lets packets through.
    if (this.#working.length === 0) this.#options.isolation.refresh();
    if (family === 6 && isIpv6Off(HOST_LINK))
      throw new OverlaydError(IPV6_OFF, 'IPv6 is disabled on this host');
    if (outbound(links).length > 0) this.#options.isolation.ensureForwarding(family);
    const dnsChains = await dns.update(family, outbound(links));
    const targets = this.#gatewayTargets(links);
    // The firewall must see a mesh port's backend from before its DNAT rule is added until after it is
    // deleted.
    const [portChains, shown] = [chains(), this.#options.shown()];
    const hasMeshPorts = shown !== undefined && shown.ports.length > 0;
    if (hasMeshPorts) this.#syncMeshTable(shown);
    const policed = this.#options.policed();
    const clients =
      policed && clientContent(family, policed, this.#options.isolation.dockerBridges, hasHairpin);
    if (clients !== undefined) this.#syncClientTable(clients);
    const { isChanged, isRestored, refused } = await this.#firewall.sync(
      [...chainsFor(links, targets, hasHairpin), ...dnsChains],
      portChains,
    );
    if (!hasMeshPorts) this.#syncMeshTable(undefined);
    if (clients === undefined) this.#syncClientTable(undefined);
    if (refused !== undefined && refused.message !== this.#refused?.message)
      log.warn({ err: refused }, `firewall rules of published ports were refused for IPv${family}`);
    this.#refused = refused;
    if (isRestored) log.warn({}, repairMessage([`the iptables rules for IPv${family}`]));
    if (isChanged) log.info({}, `firewall rules of the host link were set for IPv${family}`);
    link.sync(family, subnets, source());
    if (portChains.some(({ name }) => name === HOST_SOURCE_CHAIN)) link.addProxyAddress(family, 'ownClients');
    if (clients !== undefined) link.addProxyAddress(family, 'otherClients');
    // The kernel chooses a source address for a new route only once the route exists.
    const chosen = this.#gatewayTargets(links);
    if (chosen.some(({ host }, i) => host !== targets[i]?.host))
      await this.#firewall.sync([...chainsFor(links, chosen, hasHairpin), ...dnsChains], portChains);
  }

  #syncMeshTable(shown: ShownPorts | undefined): void {
    this.#syncTable(this.#meshTable, this.#meshFailure, shown && meshContent(shown));
  }

  #syncClientTable(content: TableContent | undefined): void {
    this.#syncTable(this.#clientTable, this.#clientFailure, content);
  }

  /** A failure leaves the ports open, and the doctor reports it. */
  #syncTable(keeper: TableKeeper, failure: LastFailure, content: TableContent | undefined): void {
    const { family, log } = this.#options;
    try {
      if (content === undefined) keeper.remove();
      else if (keeper.sync(content))
        log.warn({}, repairMessage([`the nftables table ${keeper.table.table} for IPv${family}`]));
      failure.clear();
    } catch (error) {
      failure.record(error as Error);
    }
  }

  #gatewayTargets(links: readonly Link[]): GatewayTarget[] {
    const { link, source } = this.#options;
    const gateways = outbound(links).flatMap(({ gateway }) => gateway ?? []);
    return gateways.map((gateway) => ({ gateway, host: link.sourceTowards(gateway, source()) }));
  }

  async #clear(): Promise<void> {
    this.#refused = undefined;
    await this.#options.dns.update(this.#options.family, []);
    this.#options.link.removeRoutes(this.#options.family);
    await this.#firewall.remove();
    this.#syncMeshTable(undefined);
    this.#syncClientTable(undefined);
    this.#mayHaveRules = this.#firewall.leftover !== undefined;
  }

  /** `isUsed` tells whether containers of the network with that ID send through this host. */
  findings(isUsed: (id: string) => boolean): Finding[] {
    const { family } = this.#options;
    const { leftover } = this.#firewall;
    const withIpv6 = family === 4 ? '' : ' with IPv6';
    const found = leftover === undefined ? [] : [leftoverFinding(family, leftover)];
    if (this.#failure.error !== undefined) found.push(this.#failureFinding(this.#failure.error, withIpv6));
    if (outbound(this.#working).length === 0) return found;
    found.push(...overruledBanFindings(family, this.#firewall.filter));
    if (this.#meshFailure.error !== undefined) found.push(meshFinding(family, this.#meshFailure.error));
    if (this.#clientFailure.error !== undefined) {
      const what = `${clientFailure(family)}: ${this.#clientFailure.error.message}`;
      const cure = 'Load the kernel modules nf_tables, nft_chain_nat and nft_nat.';
      found.push({ check: 'published-ports', severity: 'error', what, cure });
    }
    if (this.#refused !== undefined) {
      const what = `newly published ports do not reach their containers${withIpv6}: ${this.#refused.message}`;
      const fix = 'Load the kernel module for the rule that the message names, or do not publish that port.';
      found.push({ check: 'host-link', severity: 'warn', what, cure: fix });
    }
    const command = forwardingFix(family);
    if (command === undefined) return found;
    const why = this.#options.isolation.whyNotForwarding(family);
    const option = why === undefined ? `${setAndRestart('ip-forward', 'on')} Or turn` : 'Turn';
    // Without a default route, the host itself has no IPv6 beyond its own networks.
    const isMissed =
      outbound(this.#working).some(({ id }) => isUsed(id)) &&
      (family === 4 || ipv6DefaultDevices().length > 0);
    found.push({
      check: 'host-link',
      severity: isMissed ? 'error' : 'info',
      what: `containers reach this host, but nothing beyond${withIpv6}: IP forwarding is off${why === undefined ? '' : `, and ${why}`}`,
      cure: `${option} it on for all networks of this host, now and at each boot: ${command}`,
    });
    return found;
  }

  #failureFinding(failure: Error, withIpv6: string): Finding {
    const isCutOff = this.#working.length < this.#desired.length;
    const lost =
      outbound(this.#desired).length > 0
        ? 'containers have no outbound access'
        : 'this host cannot reach the containers of internal networks';
    const effect = isCutOff
      ? `${lost}${withIpv6}`
      : `cannot update the firewall rules for outbound access and published ports${withIpv6}`;
    const fixes = [
      ...(failure instanceof OverlaydError && failure.hint !== undefined ? [failure.hint] : []),
      ...(codeOf(failure) === IPV6_OFF ? ['To use IPv6, set net.ipv6.conf.all.disable_ipv6=0.'] : []),
      ...(outbound(this.expected).length < outbound(this.#desired).length
        ? ['Then restart the containers, which started without a default route.']
        : []),
    ];
    return {
      check: 'host-link',
      severity: codeOf(failure) === IPV6_OFF ? 'info' : 'warn',
      what: `${effect}: ${failure.message}`,
      ...(fixes.length > 0 && { cure: fixes.join(' ') }),
    };
  }
}

function overruledMessage(family: 4 | 6, rule: string): string {
  return `the IPv${family} firewall rule "-A FORWARD ${rule}" counts as the firewall's default, and no longer applies to containers; to stop their traffic, give the rule a condition such as "-o ${HOST_LINK}"`;
}

function meshFailure(family: 4 | 6): string {
  return `IPv${family} firewall rules for the addresses and ports of containers do not apply to mesh ports`;
}

function clientFailure(family: 4 | 6): string {
  return `network policy may count the IPv${family} clients of published ports as "host"`;
}

function meshFinding(family: 4 | 6, error: Error): Finding {
  if (isRefusedInUserNamespace(error))
    return {
      check: 'published-ports',
      severity: 'warn',
      what: `${meshFailure(family)}, also in DOCKER-USER: the kernel does not let nftables rewrite packets in ${USER_NAMESPACE}`,
      cure: `Match the host's port in such rules, with "-m conntrack --ctorigdstport PORT". If clients connect only to other hosts, set ${setting('ingress', 'off')} and restart overlayd.`,
    };
  return {
    check: 'published-ports',
    severity: 'error',
    what: `${meshFailure(family)}: ${error.message}`,
    cure: `Load the kernel modules nf_tables and nft_ct, or set ${setting('ingress', 'off')} and restart overlayd.`,
  };
}

function isRefusedInUserNamespace(error: Error | undefined): boolean {
  return error instanceof OverlaydError && error.details['errno'] === 'EPERM' && isInUserNamespace();
}

function codeOf(error: Error | undefined): string {
  return error instanceof OverlaydError ? error.code : '';
}

function leftoverFinding(family: 4 | 6, { variant, error }: Leftover): Finding {
  const program = iptablesProgram(family, variant);
  return {
    check: 'host-link',
    severity: 'warn',
    what: `${program} contains old rules of overlayd, which can keep ports open, and overlayd cannot remove them: ${error.message}`,
    cure: `${program}-save | grep -v OVERLAYD | ${program}-restore`,
  };
}
