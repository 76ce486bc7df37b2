/**
 * Keeps overlayd's iptables chains in the kernel, for one address family.
 *
 * iptables is run only if the kernel's rules or the desired rules have changed. A port that is no longer
 * published is closed even if other changes fail, because the next container may get the same address.
 */
import { OverlaydError } from '../../platform/base/errors.ts';
import type { HostConntrack } from '../../platform/conntrack/host.ts';
import { nftDeleteRules, nftRules } from '../../platform/io/netfilter/nft-ruleset.ts';
import { repairsFor, withDerivedRules } from './chains.ts';
import type { Chain } from './chains.ts';
import { IPTABLES_MISSING, Iptables, nftTableOf } from './iptables.ts';
import type { Listing, Variant } from './iptables.ts';
import { activeNatRules, natDifference, natRulesOf } from './nat-changes.ts';
import type { NatRule } from './nat-changes.ts';
import { overtakenDefault } from './overruled.ts';
import { readRules } from './saved-rules.ts';
import type { Saved, Table } from './saved-rules.ts';
import { commitThrough, rulesVersion, variantsWithOwnChains } from './variants.ts';
import type { RulesVersion } from './variants.ts';

interface SyncResult {
  /** Rules were added or removed. */
  readonly isChanged: boolean;
  /** The desired rules were the same as before, so another program had changed the kernel's. */
  readonly isRestored?: true;
  readonly refused?: Error;
}

/** Chains of overlayd that remain in the variant of iptables that it does not use. */
export interface Leftover {
  readonly variant: Variant;
  readonly error: Error;
}

export class Firewall {
  readonly #family: 4 | 6;
  readonly #iptables: Iptables;
  readonly #conntrack: HostConntrack | undefined;
  readonly #onOverruled: ((rule: string) => void) | undefined;
  #variant: Variant | undefined;
  #leftover: Leftover | undefined;
  /**
   * How iptables printed rules that had just been written, where that differs from how overlayd writes them.
   */
  readonly #printed = new Map<string, string>();
  /** The chains of the last successful update. */
  #written: readonly Chain[] | undefined;
  /** The kernel's rules at this version were found equal to these chains. */
  #verified: { readonly version: RulesVersion; readonly chains: readonly Chain[] } | undefined;
  /** The filter table of the last listing. */
  #filter: Table = new Map();
  /** The states of the NAT rules since the last report to `#conntrack`. */
  #natStates: (readonly NatRule[])[] = [];

  /**
   * `conntrack` is told of every change of a NAT rule, and the sync waits until it has deleted the stale
   * entries. `onOverruled` is told when the jump in FORWARD has moved in front of a denial.
   */
  constructor(family: 4 | 6, conntrack?: HostConntrack, onOverruled?: (rule: string) => void) {
    this.#family = family;
    this.#iptables = new Iptables(family);
    this.#conntrack = conntrack;
    this.#onOverruled = onOverruled;
  }

  /** The variant that the program `iptables` uses; undefined until a table exists. */
  get variant(): Variant | undefined {
    return this.#variant;
  }

  /** The filter table as it was last read. */
  get filter(): Table {
    return this.#filter;
  }

  get leftover(): Leftover | undefined {
    return this.#leftover;
  }

  /**
   * Makes overlayd's chains equal to the given ones. The kernel may refuse a rule in `portChains`, such as
   * one for a protocol that it lacks. Those chains then get no new rules, and the error is returned as
   * `refused`. Throws OverlaydError.
   */
  async sync(chains: readonly Chain[], portChains: readonly Chain[] = []): Promise<SyncResult> {
    const derived = (list: readonly Chain[]): Chain[] => withDerivedRules(list, this.#filter);
    const all = (): Chain[] => derived([...chains, ...portChains]);
    const known = this.#knownChains();
    const edits = known && editsBetween(known, all());
    if (edits?.length === 0) return { isChanged: false };
    if (edits !== undefined && (await this.#edit(edits, all()))) return { isChanged: true };
    const before = this.#written;
    try {
      // The first attempt may fail because another program changed the rules, or held their lock.
      const isChanged = await this.#update(all).catch(() => this.#update(all));
      const isSame = before !== undefined && editsBetween(before, all())?.length === 0;
      return { isChanged, ...(isChanged && isSame && { isRestored: true }) };
    } catch (error) {
      try {
        if (portChains.length === 0) throw error;
        const isChanged = await this.#update((saved) => [
          ...derived(chains),
          ...this.#accepted(derived(portChains), saved),
        ]);
        return { isChanged, refused: error as Error };
      } catch (lastError) {
        await this.#closeStalePorts(all());
        throw lastError;
      }
    }
  }

  /** Removes all chains of overlayd. Does nothing if iptables is not installed. Throws OverlaydError. */
  async remove(): Promise<void> {
    await this.sync([]).catch((error: unknown) => {
      if (!(error instanceof OverlaydError) || error.code !== IPTABLES_MISSING) throw error;
    });
  }

  /** overlayd's chains in the kernel; undefined if they may have changed since they were verified. */
  #knownChains(): readonly Chain[] | undefined {
    if (this.#verified === undefined || this.#variant === undefined) return undefined;
    const [then, now] = [this.#verified.version, rulesVersion(this.#family)];
    const isSame = now[this.#variant] !== undefined && now.nft === then.nft && now.legacy === then.legacy;
    return isSame ? this.#verified.chains : undefined;
  }

  /**
   * Applies the edits that lead to `chains`, without reading the rules. Returns false if that fails, and for
   * legacy iptables, which copies the whole table for any change.
   */
  async #edit(edits: readonly string[], chains: readonly Chain[]): Promise<boolean> {
    if (this.#variant !== 'nft' || this.#verified === undefined) return false;
    const { version } = this.#verified;
    this.#verified = undefined;
    try {
      // Each table is one transaction.
      await commitThrough(edits.length, this.#iptables.apply(edits.join(''), { unprintable: [] }));
    } catch {
      return false;
    }
    // The version stays the same unless another program has changed something meanwhile.
    this.#verified = { version, chains };
    await this.#noteWritten(chains);
    return true;
  }

  /** Returns whether rules were changed. */
  async #update(desired: (saved: Saved) => readonly Chain[]): Promise<boolean> {
    this.#verified = undefined;
    let { listing, version } = await this.#list();
    const saved = readRules(listing.text);
    this.#filter = saved.get('filter') ?? new Map();
    const chains = desired(saved);
    const repairs = this.#repairs(listing, chains);
    if (repairs !== '') {
      this.#noteNatRules(saved);
      await this.#iptables.apply(repairs, listing);
      const overtaken = chains.length === 0 ? undefined : overtakenDefault(this.#filter);
      if (overtaken !== undefined) this.#onOverruled?.(overtaken);
    }
    await this.#noteWritten(chains);
    if (repairs !== '') {
      ({ listing, version } = await this.#list());
      const after = readRules(listing.text);
      this.#learnPrinted(after, chains);
      this.#filter = after.get('filter') ?? new Map();
    }
    if (this.#repairs(listing, chains) === '') this.#verified = { version, chains };
    await this.#removeFromOtherVariant(chains);
    return repairs !== '';
  }

  /** The version is read first, so that a change during the listing is noticed later. */
  async #list(): Promise<{ listing: Listing; version: RulesVersion }> {
    const version = rulesVersion(this.#family);
    const listing = await this.#iptables.list();
    this.#variant = listing.variant;
    return { listing, version };
  }

  #repairs({ text }: Listing, chains: readonly Chain[]): string {
    const isSame = ({ rules }: Chain, actual: readonly string[]): boolean =>
      rules.length === actual.length &&
      rules.every((rule, i) => (this.#printed.get(rule) ?? rule) === actual[i]);
    return repairsFor(text, chains, isSame);
  }

  #learnPrinted(saved: Saved, chains: readonly Chain[]): void {
    this.#printed.clear();
    for (const { table, name, rules } of chains) {
      const actual = saved.get(table)?.get(name);
      // A different length means that another program has just changed the chain.
      if (actual?.length !== rules.length) continue;
      for (const [i, rule] of rules.entries()) if (actual[i] !== rule) this.#printed.set(rule, actual[i]!);
    }
  }

  /**
   * Returns the port chains as the kernel last accepted them, without the ports that are no longer published.
   */
  #accepted(portChains: readonly Chain[], saved: Saved): Chain[] {
    return portChains.flatMap((chain) => {
      const { table, name } = chain;
      const written = this.#written?.find((each) => each.table === table && each.name === name);
      const rules = written?.rules ?? saved.get(table)?.get(name);
      const isStale = stalePortTest(chain.rules);
      return rules === undefined ? [] : { ...chain, rules: rules.filter((rule) => !isStale(rule)) };
    });
  }

  /**
   * The last resort while iptables fails: deletes stale DNAT rules through netlink, from chains that are as
   * they were written.
   */
  async #closeStalePorts(desired: readonly Chain[]): Promise<void> {
    if (this.#variant !== 'nft' || this.#written === undefined) return;
    const table = nftTableOf(this.#family, 'nat');
    const close = (chain: Chain): Chain => {
      const isStale = stalePortTest(desired.find(({ name }) => name === chain.name)?.rules ?? []);
      if (!chain.rules.some(isStale)) return chain;
      const actual = nftRules(table, chain.name);
      if (actual.length !== chain.rules.length) return chain;
      nftDeleteRules(
        table,
        actual.filter((_, i) => isStale(chain.rules[i]!)),
      );
      return { ...chain, rules: chain.rules.filter((rule) => !isStale(rule)) };
    };
    const left = this.#written.map(close);
    if (left.some((chain, i) => chain !== this.#written?.[i])) await this.#noteWritten(left);
  }

  /** After the host has switched between the variants, the old chains would keep their ports open. */
  async #removeFromOtherVariant(chains: readonly Chain[]): Promise<void> {
    this.#leftover = undefined;
    const found = variantsWithOwnChains(this.#family);
    if (chains.length > 0 && (found.length < 2 || this.#variant === undefined)) return;
    for (const variant of found.filter((each) => each !== this.#variant)) {
      try {
        const iptables = new Iptables(this.#family, variant);
        const listing = await iptables.list();
        await iptables.apply(repairsFor(listing.text, []), listing);
        this.#noteNatRules(readRules(listing.text));
        await this.#noteWritten(chains);
      } catch (error) {
        this.#leftover = { variant, error: error as Error };
      }
    }
  }

  /** Remembers the NAT rules that the kernel has before a change. Repeated failures add no further states. */
  #noteNatRules(saved: Saved): void {
    const ours = new Map(Array.from(this.#printed, ([rule, printed]) => [printed, rule]));
    const rules = activeNatRules(saved).map(({ chain, rule }) => ({ chain, rule: ours.get(rule) ?? rule }));
    if (JSON.stringify(rules) !== JSON.stringify(this.#natStates.at(-1))) this.#natStates.push(rules);
  }

  async #noteWritten(chains: readonly Chain[]): Promise<void> {
    const rules = natRulesOf(chains);
    const change = natDifference(this.#natStates, rules);
    this.#written = chains;
    this.#natStates = [rules];
    if (change.added.length + change.removed.length > 0)
      await this.#conntrack?.rulesChanged({ family: this.#family, ...change });
  }
}

/** Returns a test for DNAT rules that are not among `desired`. */
function stalePortTest(desired: readonly string[]): (rule: string) => boolean {
  const kept = new Set(desired);
  return (rule) => rule.includes('-j DNAT ') && !kept.has(rule);
}

/** Reads all iptables rules, including those of other programs. Throws OverlaydError. */
export async function savedRules(family: 4 | 6): Promise<Saved> {
  return readRules((await new Iptables(family).list()).text);
}

// Produces the input for `iptables-restore --noflush` that deletes and inserts single rules. A published port
// then costs the same however many others there are. This works only while the kernel's rules are known;
// chains.ts repairs any other state.

/**
 * iptables searches the chain for each deletion, so a larger change is faster if the chain is written whole.
 */
const DELETIONS_MAX = 32;

/**
 * Returns the changes from `before` to `after`, one part for each table that differs. Returns undefined if
 * the chains must be written whole, for example because a chain is new or its rules have another order.
 */
export function editsBetween(before: readonly Chain[], after: readonly Chain[]): string[] | undefined {
  if (outlineOf(before) !== outlineOf(after)) return undefined;
  const tables = new Map<string, string[]>();
  for (const [i, chain] of after.entries()) {
    const lines = chainEdits(before[i]!.rules, chain);
    if (lines === undefined) return undefined;
    if (lines.length > 0) tables.set(chain.table, [...(tables.get(chain.table) ?? []), ...lines]);
  }
  return Array.from(tables, ([table, lines]) => [`*${table}`, ...lines, 'COMMIT', ''].join('\n'));
}

function outlineOf(chains: readonly Chain[]): string {
  return JSON.stringify(chains.map((chain) => ({ ...chain, rules: undefined })));
}

function chainEdits(before: readonly string[], { name, rules }: Chain): string[] | undefined {
  if (before.length === rules.length && before.every((rule, i) => rule === rules[i])) return [];
  const [old, wanted] = [new Set(before), new Set(rules)];
  const kept = before.filter((rule) => wanted.has(rule));
  const lines = before.filter((rule) => !wanted.has(rule)).map((rule) => `-D ${name} ${rule}`);
  if (lines.length > DELETIONS_MAX) return undefined;
  let passed = 0;
  for (const [i, rule] of rules.entries()) {
    if (!old.has(rule))
      lines.push(passed === kept.length ? `-A ${name} ${rule}` : `-I ${name} ${i + 1} ${rule}`);
    else if (rule !== kept[passed++]) return undefined;
  }
  return passed === kept.length ? lines : undefined;
}
