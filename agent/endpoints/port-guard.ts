/**
 * Lets containers of the Docker driver add addresses themselves, as keepalived does with a floating one.
 *
 * The packet core drops frames from addresses that a container was not given, and reports them. If the container has
 * CAP_NET_ADMIN, the address is in the network's subnet and no live container was given it, the container's port is
 * bound to the address and announces it again. If two containers took the same address, the later announcement wins on
 * all hosts, and the other port loses the binding.
 */
import { macText } from '../../proto/state/values/mac.ts';
import { everySeconds } from '../base/beat.ts';
import { monotonicMs } from '../base/clock.ts';
import type { Finding } from '../base/finding.ts';
import type { Log } from '../base/log.ts';
import { cidrContains, isReservedIn } from '../config/address.ts';
import type { Dataplane, RefusedFrame } from '../dataplane/dataplane.ts';
import type { Reconciler } from '../forwarding/reconciler.ts';
import type { LocalEndpoints, OpenEndpoint } from './links.ts';
import type { NetworkDefinition } from '../networks/interface.ts';
import type { JoinedNetworks } from '../networks/joined.ts';
import type { GuardMode } from '../networks/options.ts';
import { Refusals } from './refusals.ts';

export interface PortGuardOptions {
  readonly endpoints: Pick<LocalEndpoints, 'get' | 'onPort' | 'withFloating' | 'setFloating' | 'openOn'>;
  readonly joined: Pick<JoinedNetworks, 'list' | 'onChange'>;
  readonly dataplane: Pick<Dataplane, 'onEvent' | 'announceFrom' | 'limits' | 'fdb'>;
  readonly reconciler: Pick<Reconciler, 'takeIp' | 'hasIp' | 'keepOnlyIps' | 'remove' | 'view'>;
  readonly find: (network: string) => NetworkDefinition | undefined;
  readonly log: Log;
}

/** Whether the container of an endpoint has CAP_NET_ADMIN. May throw. */
export type IsNetAdmin = (endpoint: string) => Promise<boolean>;

/** How long Docker's answer about a container is cached. */
const ANSWER_MS = 5_000;
/** Limit of concurrent decisions; containers announce the others again. */
const DECIDING_MAX = 256;

export class PortGuard {
  readonly #options: PortGuardOptions;
  readonly #refusals: Refusals;
  readonly #stopLooking: () => void;
  readonly #deciding = new Set<string>();
  /** Answers of Docker, by endpoint. */
  readonly #answers = new Map<string, { readonly isNetAdmin: Promise<boolean>; readonly untilMs: number }>();
  /** The mode that the ports of each joined network are bound with, by index. */
  #modes = new Map<number, GuardMode>();
  #isNetAdmin: IsNetAdmin = () => Promise.resolve(false);

  constructor(options: PortGuardOptions) {
    this.#options = options;
    this.#refusals = new Refusals(options.log, monotonicMs);
    options.dataplane.onEvent((event) => {
      if (event.type === 'refused') this.#refused(event);
    });
    this.#followModes();
    options.joined.onChange(() => this.#followModes());
    this.#stopLooking = everySeconds(1, () => this.#look());
  }

  /** Call when Docker's API is available. */
  askBy(isNetAdmin: IsNetAdmin): void {
    this.#isNetAdmin = isNetAdmin;
  }

  findings(): Finding[] {
    return this.#refusals.findings((id) => this.#options.endpoints.get(id));
  }

  close(): void {
    this.#stopLooking();
  }

  #refused(event: RefusedFrame): void {
    const { port, ip, reason } = event;
    if (reason !== 'guard-ip' || ip === undefined) return this.#note(event);
    // An announcement may come once only, and must not be lost behind a mere use of the address.
    const key = `${port} ${ip} ${event.claim}`;
    if (this.#deciding.has(key) || this.#deciding.size >= DECIDING_MAX) return;
    this.#deciding.add(key);
    void this.#decide(event, ip).finally(() => this.#deciding.delete(key));
  }

  /** Never rejects. */
  async #decide(event: RefusedFrame, ip: string): Promise<void> {
    const { endpoints, log } = this.#options;
    const endpoint = endpoints.onPort(event.port);
    const isAnnounced = event.claim === 'announced';
    if (endpoint === undefined || (!isAnnounced && this.#isTaken(endpoint, ip))) return;
    let why: string | undefined;
    try {
      why = this.#whyNever(endpoint, ip) ?? (await this.#whyNotAllowed(endpoint.spec.id));
      // The container may have left meanwhile, or taken another address.
      const now = endpoints.onPort(event.port);
      if (now?.spec.id !== endpoint.spec.id) return;
      if (why === undefined && (isAnnounced || !this.#isTaken(now, ip))) why = this.#take(now, ip);
    } catch (err) {
      log.debug({ err, ip }, 'an address claimed by a container could not be assigned to it');
      why = (err as Error).message;
    }
    if (why !== undefined) this.#note(event, why);
  }

  #whyNever({ spec, network }: OpenEndpoint, ip: string): string | undefined {
    if (network.guard === 'strict') return 'the network has --opt guard=strict';
    const subnet = this.#subnets(spec.network).find((cidr) => cidrContains(cidr, ip));
    if (subnet === undefined) return 'it is not in the subnet';
    return isReservedIn(subnet, ip) ? 'it is the network or broadcast address' : undefined;
  }

  async #whyNotAllowed(endpoint: string): Promise<string | undefined> {
    let answer = this.#answers.get(endpoint);
    if (answer === undefined) {
      answer = { isNetAdmin: this.#isNetAdmin(endpoint), untilMs: monotonicMs() + ANSWER_MS };
      this.#answers.set(endpoint, answer);
    }
    return (await answer.isNetAdmin)
      ? undefined
      : 'a container needs --cap-add NET_ADMIN to take a free address';
  }

  /** Another container took the address, and this one may not know yet, because it only uses it. */
  #isTaken({ mac, network }: OpenEndpoint, ip: string): boolean {
    const owner = this.#options.reconciler.view.ipOwner(network.vni, ip);
    return owner !== undefined && owner.mac !== mac && !owner.held && !owner.isAssigned;
  }

  /** Undefined if the container has the address now. */
  #take(endpoint: OpenEndpoint, ip: string): string | undefined {
    const { endpoints, dataplane, reconciler, log } = this.#options;
    const { spec, mac, port, network, name } = endpoint;
    const floating = spec.floating ?? [];
    if (floating.includes(ip)) return undefined;
    const most = dataplane.limits.bindingIps;
    if (spec.ips.length + floating.length >= most) return `a container has at most ${most} addresses`;
    const owner = reconciler.view.ipOwner(network.vni, ip);
    if (owner?.isFirstRelease === true && owner.mac !== mac && !owner.held)
      return `a container on ${owner.owner} has it, and that host's version does not report whether Docker assigned it`;
    if (!reconciler.takeIp(network.vni, mac, ip)) return 'another container has it';
    endpoints.setFloating(endpoint, [...floating, ip]);
    dataplane.announceFrom(port, ip);
    log.info({ network: network.name, ip, mac: spec.mac }, `container ${name} added an address`);
    return undefined;
  }

  /** Applies a changed guard mode to the running containers of the network. */
  #followModes(): void {
    const { endpoints, joined, dataplane, reconciler } = this.#options;
    const before = this.#modes;
    this.#modes = new Map(joined.list().map(({ index, guard }) => [index, guard]));
    for (const [index, mode] of this.#modes) {
      if (!before.has(index) || before.get(index) === mode) continue;
      const open = endpoints.openOn(index);
      for (const endpoint of open) this.#rebind(endpoint);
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
  #rebind(endpoint: OpenEndpoint): void {
    const { endpoints, reconciler, log } = this.#options;
    const { spec, mac, network } = endpoint;
    const floating = network.guard === 'strict' ? [] : (spec.floating ?? []);
    const kept = floating.filter((ip) => reconciler.hasIp(network.vni, mac, ip));
    try {
      endpoints.setFloating(endpoint, kept);
      if (network.guard !== 'off') reconciler.keepOnlyIps(network.vni, mac, [...spec.ips, ...kept]);
    } catch (err) {
      log.warn({ err, mac: spec.mac }, 'the addresses that a container may use could not be changed');
    }
  }

  /** Gives up addresses that other containers have taken. */
  #look(): void {
    const { endpoints, reconciler } = this.#options;
    for (const endpoint of endpoints.withFloating()) {
      const { spec, mac, network } = endpoint;
      const isLost = spec.floating!.some((ip) => !reconciler.hasIp(network.vni, mac, ip));
      // The network may have become strict while the daemon was down.
      if (isLost || network.guard === 'strict') this.#rebind(endpoint);
    }
    for (const [endpoint, { untilMs }] of this.#answers)
      if (untilMs < monotonicMs()) this.#answers.delete(endpoint);
  }

  #note({ port, reason, mac, ip }: RefusedFrame, why?: string): void {
    const endpoint = this.#options.endpoints.onPort(port);
    if (endpoint === undefined) return;
    const refusal = { reason, mac: macText(mac), ip, ...(why !== undefined && { why }) };
    this.#refusals.note(endpoint, refusal, this.#subnets(endpoint.spec.network));
  }

  #subnets(network: string): string[] {
    const { subnet, subnet6 } = this.#options.find(network) ?? {};
    return [subnet, subnet6].filter((cidr) => cidr !== undefined);
  }
}
