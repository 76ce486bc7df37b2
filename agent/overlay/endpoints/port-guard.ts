/**
 * Lets a container with its own TAP add addresses itself, as keepalived does with a floating address.
 *
 * The packet core drops frames from addresses that a container was not given, and reports them. The container
 * gets such an address if it has CAP_NET_ADMIN, the address is in the network's subnet, and neither a running
 * container nor a service has it. Its port is then bound to the address, and announces it again. If two
 * containers take the same address, the later announcement wins on all hosts, and the other port loses the
 * binding.
 *
 * A port also loses an address that its container no longer answers for. A former holder is then probed
 * (proto/view/address-checks.ts), and its reply arrives here as a dropped frame.
 */
import { cidrContains, isReservedIn } from '../../../proto/prefix.ts';
import { macText } from '../../../proto/state/values/mac.ts';
import { monotonicMs } from '../../platform/base/clock.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import { unwatchAll, watchBatched } from '../../platform/base/signal.ts';
import type { Unwatch } from '../../platform/base/signal.ts';
import { ipFamily } from '../../platform/config/address.ts';
import type { Dataplane, RefusedFrame } from '../../datapath/dataplane/dataplane.ts';
import type { Reconciler } from '../../datapath/forwarding/reconciler.ts';
import { gatewayOf, gatewayOwnerOf, hostAddressOf } from '../networks/host-gateway.ts';
import { optionOf } from '../networks/options.ts';
import type { GuardMode } from '../networks/options.ts';
import type { OpenNetworks } from '../networks/open-networks.ts';
import { nameOf } from './endpoint.ts';
import type { Endpoint, EndpointSource } from './endpoint.ts';
import type { Links, OpenLink } from './links.ts';
import { Refusals } from './refusals.ts';

export interface PortGuardOptions {
  readonly endpoints: EndpointSource;
  readonly links: Pick<Links, 'onPort' | 'listOpen'>;
  readonly networks: Pick<OpenNetworks, 'joined' | 'local' | 'egress'>;
  readonly dataplane: Pick<Dataplane, 'events' | 'announceFrom' | 'limits' | 'fdb'>;
  readonly reconciler: Pick<Reconciler, 'takeIp' | 'hasIp' | 'keepOnlyIps' | 'remove' | 'view' | 'changed'>;
  /** Whether the endpoint's container has CAP_NET_ADMIN. May reject. */
  readonly isNetAdmin: (endpoint: Endpoint) => Promise<boolean>;
  /** Whether an address of a network is the virtual IP of a service. */
  readonly isVirtual: (networkId: string, ip: string) => boolean;
  readonly log: Log;
}

/** How long the runtime's response about a container's capabilities is cached. */
const ANSWER_MS = 5_000;
/** Limit of concurrent decisions; a container announces an ignored address again. */
const DECIDING_MAX = 256;

export class PortGuard {
  readonly #options: PortGuardOptions;
  readonly #refusals: Refusals;
  readonly close: Unwatch;
  readonly #deciding = new Set<string>();
  /** The responses of the runtime, by endpoint ID. */
  readonly #answers = new Map<string, { readonly isNetAdmin: Promise<boolean>; readonly untilMs: number }>();
  /** The mode that the ports of each joined network are bound with, by index. */
  #modes = new Map<number, GuardMode>();

  constructor(options: PortGuardOptions) {
    this.#options = options;
    this.#refusals = new Refusals(options.log, monotonicMs);
    options.dataplane.events.watch((event) => {
      if (event.type === 'refused') this.#refused(event);
    });
    this.#followModes();
    this.close = unwatchAll(
      options.networks.joined.changed.watch(() => this.#followModes()),
      watchBatched([options.reconciler.changed.endpoints], () => this.#dropLostAddresses()),
      options.endpoints.watch(({ before, after }) => {
        if (before !== undefined && after === undefined) this.#answers.delete(before.id);
      }),
    );
  }

  findings(): Finding[] {
    const { endpoints, networks } = this.#options;
    return this.#refusals.findings((id) => {
      const endpoint = endpoints.get(id);
      return endpoint && networks.local.joinedAs(endpoint.network)?.guard !== 'off' ? endpoint : undefined;
    });
  }

  #refused(event: RefusedFrame): void {
    const { port, ip, reason } = event;
    if (reason !== 'guard-ip' || ip === undefined) return this.#note(event);
    // A container may announce an address only once, so a pending decision about plain use must not hide
    // that.
    const key = `${port} ${ip} ${event.claim}`;
    if (this.#deciding.has(key) || this.#deciding.size >= DECIDING_MAX) return;
    this.#deciding.add(key);
    void this.#decide(event, ip).finally(() => this.#deciding.delete(key));
  }

  /** Never rejects. */
  async #decide(event: RefusedFrame, ip: string): Promise<void> {
    const { links, log } = this.#options;
    const link = links.onPort(event.port);
    const isAnnounced = event.claim === 'announced';
    if (link === undefined || (!isAnnounced && this.#isTaken(link, ip))) return;
    if (this.#isOfHosts(link, ip)) return this.#note({ ...event, reason: 'guard-gateway' });

    let why: string | undefined;
    try {
      why = this.#whyNever(link, ip) ?? (await this.#whyNotAllowed(link.endpoint));
      // The container may have left meanwhile, or taken another address.
      const now = links.onPort(event.port);
      if (now?.endpoint.id !== link.endpoint.id) return;
      if (why === undefined && (isAnnounced || !this.#isTaken(now, ip))) why = await this.#take(now, ip);
    } catch (err) {
      log.debug({ err, ip }, 'an address claimed by a container could not be assigned to it');
      why = (err as Error).message;
    }
    if (why !== undefined) this.#note(event, why);
  }

  /** Whether this is the hosts' gateway address. */
  #isOfHosts({ endpoint, network }: OpenLink, ip: string): boolean {
    const { local, egress } = this.#options.networks;
    const definition = local.find(endpoint.network);
    const family = ipFamily(ip);
    if (definition === undefined || hostAddressOf(definition, family) !== ip) return false;

    const owner = gatewayOwnerOf(definition, family, network.hostGateway);
    if (owner !== undefined || gatewayOf(definition, family) !== undefined) return owner === 'hosts';

    // No user has named the address. On a configured network, this host may have left it to a router.
    return !network.isConfigured || egress.expected(definition.id).includes(family);
  }

  #whyNever({ endpoint, network }: OpenLink, ip: string): string | undefined {
    if (network.guard === 'strict') return 'the network has the option guard=strict';
    const subnet = this.#subnets(endpoint.network).find((cidr) => cidrContains(cidr, ip));
    if (subnet === undefined) return 'it is not in the subnet';
    if (this.#options.isVirtual(network.id, ip))
      return "a service has it as its virtual IP, which Docker's --aux-address would prevent";
    return isReservedIn(subnet, ip) ? 'it is the network or broadcast address' : undefined;
  }

  async #whyNotAllowed(endpoint: Endpoint): Promise<string | undefined> {
    let answer = this.#answers.get(endpoint.id);
    if (answer === undefined || answer.untilMs < monotonicMs()) {
      answer = { isNetAdmin: this.#options.isNetAdmin(endpoint), untilMs: monotonicMs() + ANSWER_MS };
      this.#answers.set(endpoint.id, answer);
    }
    return (await answer.isNetAdmin)
      ? undefined
      : 'a container needs the capability NET_ADMIN to take a free address';
  }

  /**
   * Whether another container has taken the address. This container may still use it because it does not know
   * yet.
   */
  #isTaken({ mac, network }: OpenLink, ip: string): boolean {
    const owner = this.#options.reconciler.view.ipOwner(network.vni, ip);
    return owner !== undefined && owner.mac !== mac && !owner.held && !owner.isAssigned;
  }

  /** Gives the address to the container, or returns the reason against that. */
  async #take({ endpoint, mac, port, network }: OpenLink, ip: string): Promise<string | undefined> {
    const { endpoints, dataplane, reconciler, log } = this.#options;
    const floating = endpoint.floating ?? [];
    if (floating.includes(ip)) return undefined;
    const most = dataplane.limits.bindingIps;
    if (endpoint.ips.length + floating.length >= most) return `a container has at most ${most} addresses`;
    if (!reconciler.takeIp(network.vni, mac, ip)) return 'another container has it';
    await endpoints.update(endpoint.id, { floating: [...floating, ip] });
    dataplane.announceFrom(port, ip, mac);
    log.info(
      { network: network.name, ip, mac: endpoint.mac },
      `container ${nameOf(endpoint)} added an address`,
    );
    return undefined;
  }

  /** Applies a changed guard mode to the running containers of the network. */
  #followModes(): void {
    const { links, networks, dataplane, reconciler } = this.#options;
    const before = this.#modes;
    this.#modes = new Map(networks.joined.list().map(({ index, guard }) => [index, guard]));
    for (const [index, mode] of this.#modes) {
      if (!before.has(index) || before.get(index) === mode) continue;
      const open = links.listOpen().filter(({ network }) => network.index === index);
      for (const link of open) this.#rebind(link);
      if (before.get(index) !== 'off') continue;
      // Without a guard, containers may have used further MACs.
      const ownMacs = new Map(open.map(({ port, mac }) => [port, mac]));
      for (const { network, mac, local, destination } of dataplane.fdb()) {
        if (network === index && local && (ownMacs.get(destination) ?? mac) !== mac)
          reconciler.remove(index, mac);
      }
    }
  }

  /** Binds a port to the addresses that its container may still use, and withdraws the others. */
  #rebind({ endpoint, mac, network }: OpenLink): void {
    const { endpoints, reconciler, log } = this.#options;
    const allowed = network.guard === 'strict' ? [] : (endpoint.floating ?? []);
    const floating = allowed.filter((ip) => reconciler.hasIp(network.vni, mac, ip));
    endpoints.update(endpoint.id, { floating }).catch((err: unknown) => {
      log.warn({ err, mac: endpoint.mac }, 'the addresses that a container may use could not be changed');
    });
    if (network.guard !== 'off') reconciler.keepOnlyIps(network.vni, mac, [...endpoint.ips, ...floating]);
  }

  /** Unbinds the floating addresses that other containers have taken. */
  #dropLostAddresses(): void {
    const { links, reconciler } = this.#options;
    for (const link of links.listOpen(({ floating = [] }) => floating.length > 0)) {
      const { endpoint, mac, network } = link;
      const isLost = endpoint.floating!.some((ip) => !reconciler.hasIp(network.vni, mac, ip));
      // The network may have become strict while the daemon was down.
      if (isLost || network.guard === 'strict') this.#rebind(link);
    }
  }

  #note({ port, reason, mac, ip }: RefusedFrame, why?: string): void {
    const link = this.#options.links.onPort(port);
    if (link === undefined) return;
    const refusal = { reason, mac: macText(mac), ip, ...(why !== undefined && { why }) };
    const { network } = link.endpoint;
    const hasPolicy = optionOf(this.#options.networks.local.find(network) ?? {}, 'policy') !== 'off';
    this.#refusals.note(link, refusal, this.#subnets(network), hasPolicy);
  }

  #subnets(network: string): string[] {
    const { subnet, subnet6 } = this.#options.networks.local.find(network) ?? {};
    return [subnet, subnet6].filter((cidr) => cidr !== undefined);
  }
}
