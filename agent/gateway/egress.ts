/**
 * The path between overlay networks and this host for one address family: firewall rules, and routes through the host link. The rules
 * keep outsiders out of the networks, so they are set before the routes and removed after them.
 *
 * A failed update takes nothing away: a link whose route exists keeps working with the rules that it has.
 */
import { OverlaydError } from '../base/errors.ts';
import type { Finding } from '../base/finding.ts';
import type { Log } from '../base/log.ts';
import { HOST_LINK } from '../config/defaults.ts';
import { hostLinkRoutes } from '../networks/local-routes.ts';
import type { Chain } from './chains.ts';
import { Firewall } from './firewall.ts';
import type { Leftover } from './firewall.ts';
import { isLinkThere } from './host-link.ts';
import type { HostLink } from './host-link.ts';
import { IPTABLES_MISSING, IPTABLES_UNUSABLE, iptablesProgram } from './iptables.ts';
import { forwardingCure, isIpv6Off } from './kernel-settings.ts';
import type { NatListener } from './nat-changes.ts';
import { chainsFor } from './rules.ts';
import type { GatewayTarget } from './rules.ts';
import type { Link } from './plan.ts';

const IPV6_OFF = 'OVL_IPV6_OFF';
/** These failures last until the operator acts. */
const LASTING = [IPV6_OFF, IPTABLES_MISSING, IPTABLES_UNUSABLE];

export interface ExitOptions {
  readonly family: 4 | 6;
  readonly link: HostLink;
  /** The address that this host advertises. */
  readonly source: () => string;
  /** The chains of published ports. */
  readonly chains: () => readonly Chain[];
  readonly onNatChange: NatListener;
  /** Called when the host link exists, before its first rules and routes let packets through. */
  readonly onLinkOpen: () => void;
  readonly log: Log;
}

export class Exit {
  readonly #options: ExitOptions;
  readonly #firewall: Firewall;
  #failure: Error | undefined;
  /** Why the kernel refused rules of published ports. */
  #refused: Error | undefined;
  /** The kernel may contain rules or routes of overlayd. */
  #isDirty = isLinkThere();
  #wanted: readonly Link[] = [];
  #working: readonly Link[] = [];

  constructor(options: ExitOptions) {
    this.#options = options;
    this.#firewall = new Firewall(options.family, options.onNatChange);
  }

  /** Nothing must be tried again, and the kernel announces changes of the rules. It does not for legacy iptables. */
  get isSettled(): boolean {
    if (this.#refused !== undefined || this.#firewall.leftover !== undefined) return false;
    if (this.#failure !== undefined) return codeOf(this.#failure) === IPV6_OFF;
    return this.#working.length === 0 || this.#firewall.variant === 'nft';
  }

  /** Why the last update failed. */
  get failure(): Error | undefined {
    return this.#failure;
  }

  /** The links that pass traffic. */
  get working(): readonly Link[] {
    return this.#working;
  }

  /**
   * The links that work or are expected to after the next attempt. Docker sets a container's default route and ports only when the
   * container starts, so a passing failure must not withhold them.
   */
  get expected(): readonly Link[] {
    return LASTING.includes(codeOf(this.#failure)) ? this.#working : this.#wanted;
  }

  /** Never rejects. Ignores the links of the other address family. */
  async keep(links: readonly Link[]): Promise<void> {
    const wanted = links.filter(({ family }) => family === this.#options.family);
    try {
      if (wanted.length > 0) await this.#put(wanted);
      else if (this.#isDirty) await this.#clear();
      this.#working = wanted;
      this.#failure = undefined;
    } catch (error) {
      const routes = hostLinkRoutes();
      this.#working = wanted.filter(({ subnet }) => routes.includes(subnet));
      this.#fail(error as Error);
    }
    this.#wanted = wanted;
  }

  async #put(links: readonly Link[]): Promise<void> {
    const { family, link, source, chains, log } = this.#options;
    const subnets = links.map(({ subnet }) => subnet);
    this.#isDirty = true;
    link.open();
    if (this.#working.length === 0) this.#options.onLinkOpen();
    if (family === 6 && isIpv6Off(HOST_LINK))
      throw new OverlaydError(IPV6_OFF, 'IPv6 is switched off on this host');
    const targets = this.#gatewayTargets(links);
    const { isRepaired, refused } = await this.#firewall.keep(chainsFor(links, targets), chains());
    if (refused !== undefined && refused.message !== this.#refused?.message)
      log.warn({ err: refused }, `firewall rules of published ports were refused for IPv${family}`);
    this.#refused = refused;
    if (isRepaired) log.info({}, `firewall rules of the host link were set for IPv${family}`);
    link.keep(family, subnets, source());
    // The kernel chooses a source address for a new route only once the route exists.
    const chosen = this.#gatewayTargets(links);
    if (chosen.some(({ host }, i) => host !== targets[i]?.host))
      await this.#firewall.keep(chainsFor(links, chosen), chains());
  }

  #gatewayTargets(links: readonly Link[]): GatewayTarget[] {
    const { link, source } = this.#options;
    const gateways = links.flatMap(({ gateway }) => gateway ?? []);
    return gateways.map((gateway) => ({ gateway, host: link.sourceTowards(gateway, source()) }));
  }

  async #clear(): Promise<void> {
    this.#refused = undefined;
    this.#options.link.removeRoutes(this.#options.family);
    await this.#firewall.remove();
    this.#isDirty = this.#firewall.leftover !== undefined;
  }

  #fail(err: Error): void {
    const { family, log } = this.#options;
    if (this.#failure?.message !== err.message)
      log.warn({ err }, `cannot update the firewall rules and routes for outbound access with IPv${family}`);
    this.#failure = err;
  }

  findings(): Finding[] {
    const { family } = this.#options;
    const { leftover } = this.#firewall;
    const withIpv6 = family === 4 ? '' : ' with IPv6';
    const found = leftover === undefined ? [] : [leftoverFinding(family, leftover)];
    if (this.#failure !== undefined) found.push(this.#failureFinding(this.#failure, withIpv6));
    if (this.#working.length === 0) return found;
    if (this.#refused !== undefined) {
      const what = `newly published ports do not reach their containers${withIpv6}: ${this.#refused.message}`;
      const cure = 'Load the kernel module for the rule that the message names, or do not publish that port.';
      found.push({ check: 'host-link', severity: 'warn', what, cure });
    }
    const cure = forwardingCure(family);
    if (cure !== undefined) {
      const what = `containers reach this host, but nothing beyond${withIpv6}: it does not forward packets`;
      found.push({ check: 'host-link', severity: 'info', what, cure });
    }
    return found;
  }

  #failureFinding(failure: Error, withIpv6: string): Finding {
    const isCutOff = this.#working.length < this.#wanted.length;
    const effect = isCutOff
      ? `containers have no outbound access${withIpv6}`
      : `cannot update the firewall rules for outbound access and published ports${withIpv6}`;
    const fixes = [
      ...(failure instanceof OverlaydError && failure.hint !== undefined ? [failure.hint] : []),
      ...(codeOf(failure) === IPV6_OFF ? ['To use IPv6, set net.ipv6.conf.all.disable_ipv6=0.'] : []),
      ...(this.expected.length < this.#wanted.length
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
