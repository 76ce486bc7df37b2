/**
 * The way between overlay networks and this host, by one address family: firewall rules, and routes over the host link. Without
 * rules no packet passes, so they come first, and go last.
 */
import { OverlaydError } from '../base/errors.ts';
import type { Finding } from '../base/finding.ts';
import type { Log } from '../base/log.ts';
import { HOST_LINK } from '../config/defaults.ts';
import type { Chain } from './chains.ts';
import { Firewall } from './firewall.ts';
import { isLinkThere } from './host-link.ts';
import type { HostLink } from './host-link.ts';
import { forwardingCure, isIpv6Off } from './kernel-settings.ts';
import type { NatListener } from './nat-changes.ts';
import { chainsFor } from './rules.ts';
import type { Link } from './wanted.ts';

const IPV6_OFF = 'OVL_IPV6_OFF';

export interface ExitOptions {
  readonly family: 4 | 6;
  readonly link: HostLink;
  /** This host's address for others. */
  readonly source: () => string;
  /** Further ones than ours. */
  readonly chains: () => readonly Chain[];
  readonly onNatChange: NatListener;
  readonly log: Log;
}

export class Exit {
  readonly #options: ExitOptions;
  readonly #firewall: Firewall;
  #failure: Error | undefined;
  /** Why further rules than ours were refused. */
  #refused: Error | undefined;
  /** Something of ours may be in the kernel. */
  #isDirty = isLinkThere();
  #hasLinks = false;

  constructor(options: ExitOptions) {
    this.#options = options;
    this.#firewall = new Firewall(options.family, options.onNatChange);
  }

  /** Everything stands as it should, and the kernel tells when somebody changes that. */
  get isSettled(): boolean {
    if (this.#refused !== undefined) return false;
    if (this.#failure !== undefined)
      return this.#failure instanceof OverlaydError && this.#failure.code === IPV6_OFF;
    return !this.#hasLinks || this.#firewall.isTold;
  }

  /** Never rejects. Returns those that stand; those of other families are left out. */
  async keep(links: readonly Link[]): Promise<readonly Link[]> {
    const own = links.filter(({ family }) => family === this.#options.family);
    try {
      if (own.length > 0) await this.#put(own);
      else if (this.#isDirty) await this.#clear();
      this.#hasLinks = own.length > 0;
      this.#failure = undefined;
      return own;
    } catch (error) {
      this.#hasLinks = false;
      this.#fail(error as Error);
      return [];
    }
  }

  async #put(links: readonly Link[]): Promise<void> {
    const { family, link, source, chains, log } = this.#options;
    const subnets = links.map(({ subnet }) => subnet);
    this.#isDirty = true;
    link.open();
    if (family === 6 && isIpv6Off(HOST_LINK))
      throw new OverlaydError(IPV6_OFF, 'IPv6 is switched off on this host');
    const { isRepaired, refused } = await this.#firewall.keep(chainsFor(links), chains());
    if (refused !== undefined && refused.message !== this.#refused?.message)
      log.warn({ err: refused }, `firewall rules of published ports were refused for IPv${family}`);
    this.#refused = refused;
    if (isRepaired) log.info({}, `firewall rules of the host link were set for IPv${family}`);
    link.keep(family, subnets, source());
  }

  async #clear(): Promise<void> {
    this.#options.link.removeRoutes(this.#options.family);
    await this.#firewall.remove();
    this.#isDirty = false;
  }

  #fail(err: Error): void {
    const { family, log } = this.#options;
    if (this.#failure?.message !== err.message)
      log.warn({ err }, `containers have no way out by this host with IPv${family}`);
    this.#failure = err;
  }

  findings(): Finding[] {
    const { family } = this.#options;
    const withIpv6 = family === 4 ? '' : ' with IPv6';
    if (this.#failure !== undefined) {
      const { message } = this.#failure;
      const [code, hint] =
        this.#failure instanceof OverlaydError ? [this.#failure.code, this.#failure.hint] : [];
      const severity = code === IPV6_OFF ? 'info' : 'warn';
      const what = `containers have no way out${withIpv6}: ${message}`;
      return [{ check: 'host-link', severity, what, ...(hint !== undefined && { cure: hint }) }];
    }
    if (!this.#hasLinks) return [];
    const found: Finding[] = [];
    if (this.#refused !== undefined) {
      const what = `published ports that are new do not lead to their containers${withIpv6}: ${this.#refused.message}`;
      const cure = 'Have the kernel know what the message names, or publish other ports.';
      found.push({ check: 'host-link', severity: 'warn', what, cure });
    }
    const cure = forwardingCure(family);
    if (cure !== undefined) {
      const what = `containers reach this host, but nothing beyond${withIpv6}: it does not forward packets`;
      found.push({ check: 'host-link', severity: 'info', what, cure });
    }
    return found;
  }
}
