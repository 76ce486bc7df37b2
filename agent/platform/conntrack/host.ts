/**
 * Keeps the host's connection tracking in line with overlayd's NAT rules. It deletes the stale entries
 * (stale-entries.ts) when rules change, when the host's addresses change, and when a container leaves.
 * redirect.ts does the same inside containers.
 */
import { addressOf } from '../../../proto/prefix.ts';
import { OverlaydError } from '../base/errors.ts';
import type { Finding } from '../base/findings/finding.ts';
import type { Log } from '../base/log.ts';
import { Signal, unwatchAll, watchBatched } from '../base/signal.ts';
import type { Unwatch } from '../base/signal.ts';
import { ipFamily } from '../config/address.ts';
import { deleteHostEntries } from '../io/netfilter/conntrack.ts';
import { monitorNetlink } from '../io/netlink/netlink-monitor.ts';
import { rtnetlink } from '../io/netlink/rtnetlink.ts';
import { parseNatRule } from './nat-rule.ts';
import type { NatRule } from './nat-rule.ts';
import {
  isInAny,
  staleAfterAddresses,
  staleAfterContainers,
  staleAfterRules,
  staleAfterSources,
} from './stale-entries.ts';
import type { IsStale } from './stale-entries.ts';

/** Rules in the syntax of iptables, without `-A CHAIN`. */
type RuleTexts = readonly { readonly rule: string }[];

export interface HostConntrackOptions {
  /** The NAT rules of the published ports. */
  readonly portRules: (family: 4 | 6) => RuleTexts;
  /** The subnets that this host routes to the host link. */
  readonly linked: () => readonly string[];
  readonly log: Log;
}

const FAMILIES = [4, 6] as const;

export class HostConntrack {
  readonly #options: HostConntrackOptions;
  #unwatch: Unwatch | undefined;
  #isMonitored = false;
  #addresses: ReadonlySet<string> = new Set();
  /** The kernel has reported no change since `#addresses` was read. */
  #areAddressesCurrent = false;
  /** The error of the last sweep. */
  #failure: Error | undefined;

  constructor(options: HostConntrackOptions) {
    this.#options = options;
  }

  /**
   * Call when the rules are in the kernel. All addresses count as new at first, so the published ports are
   * checked even if an earlier run died between a change and its sweep. Never rejects.
   */
  start(): Promise<void> {
    const addressesChanged = new Signal();
    const { isSupported, unwatch } = monitorNetlink(['addresses'], () => {
      this.#areAddressesCurrent = false;
      addressesChanged.emit();
    });
    this.#isMonitored = isSupported;
    this.#unwatch = unwatchAll(
      unwatch,
      watchBatched([addressesChanged], () => void this.#checkAddresses()),
    );
    return this.#checkAddresses();
  }

  /** Call after the kernel has the new rules. A repaired rule counts as added. Never rejects. */
  rulesChanged(change: {
    readonly family: 4 | 6;
    readonly added: RuleTexts;
    readonly removed: RuleTexts;
  }): Promise<void> {
    return this.natChanged(change.family, parseAll(change.added), parseAll(change.removed));
  }

  /** Like `rulesChanged`, for translations that are not iptables rules. */
  async natChanged(family: 4 | 6, added: readonly NatRule[], removed: readonly NatRule[]): Promise<void> {
    if (added.length + removed.length === 0) return;
    const addresses = this.#areAddressesCurrent ? this.#addresses : (hostAddresses() ?? this.#addresses);
    const host = { addresses, linked: this.#options.linked() };
    await this.#sweep(family, staleAfterRules(added, removed, host));
  }

  /**
   * Call when a container has stopped sending, and before its addresses are given to another one. Never
   * rejects.
   */
  async containerLeft(ips: readonly string[]): Promise<void> {
    const linked = this.#options.linked();
    // In a network without a route on this host, the same address can belong to another machine.
    const routed = ips.filter((ip) => isInAny(linked, ip));
    const isStale = staleAfterContainers(new Set(routed));
    for (const family of new Set(routed.map(ipFamily))) await this.#sweep(family, isStale);
  }

  /** Call when containers of other hosts have left these subnets. Never rejects. */
  async sourcesLeft(subnets: readonly string[], hasLeft: (ip: string) => boolean): Promise<void> {
    const linked = this.#options.linked();
    const routed = subnets.filter((subnet) => linked.includes(subnet));
    const isStale = staleAfterSources((ip) => isInAny(routed, ip) && hasLeft(ip));
    for (const family of new Set(routed.map((subnet) => ipFamily(addressOf(subnet)))))
      await this.#sweep(family, isStale);
  }

  async findings(): Promise<Finding[]> {
    // An empty sweep shows whether the failure persists.
    if (this.#failure !== undefined) await this.#sweep(4, () => false);
    const failure = this.#failure;
    if (failure === undefined) return [];
    const what = `UDP flows can keep an outdated NAT translation: ${failure.message}`;
    const hint = failure instanceof OverlaydError ? failure.hint : undefined;
    return [{ check: 'host-link', severity: 'warn', what, ...(hint !== undefined && { cure: hint }) }];
  }

  close(): void {
    this.#unwatch?.();
  }

  async #checkAddresses(): Promise<void> {
    const before = this.#addresses;
    const read = hostAddresses();
    const now = (this.#addresses = read ?? before);
    this.#areAddressesCurrent = read !== undefined && this.#isMonitored;
    for (const family of FAMILIES) {
      const only = (these: ReadonlySet<string>, others: ReadonlySet<string>): Set<string> =>
        new Set([...these].filter((ip) => ipFamily(ip) === family && !others.has(ip)));
      const [gained, lost] = [only(now, before), only(before, now)];
      if (gained.size + lost.size === 0) continue;
      const linked = this.#options.linked();
      const rules = parseAll(this.#options.portRules(family));
      if (rules.length === 0 && (lost.size === 0 || linked.length === 0)) continue;
      await this.#sweep(family, staleAfterAddresses(rules, gained, lost, linked));
    }
  }

  async #sweep(family: 4 | 6, isStale: IsStale): Promise<void> {
    const { log } = this.#options;
    try {
      const count = await deleteHostEntries(family, isStale);
      if (count > 0) log.debug({ count }, `deleted stale IPv${family} conntrack entries`);
      this.#failure = undefined;
    } catch (err) {
      if (this.#failure === undefined) log.warn({ err }, 'cannot delete stale conntrack entries');
      this.#failure = err as Error;
    }
  }
}

function parseAll(texts: RuleTexts): NatRule[] {
  return texts.flatMap(({ rule }) => parseNatRule(rule) ?? []);
}

/** Returns undefined if the kernel does not answer. */
function hostAddresses(): Set<string> | undefined {
  try {
    return new Set(rtnetlink.localIps());
  } catch {
    return undefined;
  }
}
