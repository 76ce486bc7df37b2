/**
 * Works out which NAT rules an update of the firewall added, removed or repaired. The kernel applies NAT rules to the first packet
 * of a flow only, so every such change can leave wrong entries in connection tracking.
 */
import { isOwnChain } from './chains.ts';
import type { Chain, Saved } from './chains.ts';

export interface NatRule {
  readonly chain: string;
  /** In the syntax of `iptables-save`, without `-A CHAIN`. */
  readonly rule: string;
}

export interface NatChange {
  readonly family: 4 | 6;
  /** Rules that are new, and rules that were repaired because they, or the jump to their chain, were missing. */
  readonly added: readonly NatRule[];
  /** Rules that are gone, including those of an earlier run. A changed rule is one removed and one added rule. */
  readonly removed: readonly NatRule[];
}

export function natRulesOf(chains: readonly Chain[]): NatRule[] {
  return chains.flatMap(({ table, name, rules }) =>
    table === 'nat' ? rules.map((rule) => ({ chain: name, rule })) : [],
  );
}

/** overlayd's NAT rules that are in effect: a chain counts only if another chain jumps to it. */
export function activeNatRules(saved: Saved): NatRule[] {
  const chains = [...(saved.get('nat') ?? [])];
  const jumps = new Set(chains.flatMap(([, rules]) => rules));
  return chains.flatMap(([chain, rules]) =>
    isOwnChain(chain) && jumps.has(`-j ${chain}`) ? rules.map((rule) => ({ chain, rule })) : [],
  );
}

/**
 * Returns the added and removed rules. `before` lists every state in which the rules were seen since the last report.
 */
export function natDifference(
  before: readonly (readonly NatRule[])[],
  after: readonly NatRule[],
): Pick<NatChange, 'added' | 'removed'> {
  const states = before.map((rules) => new Set(rules.map(keyOf)));
  const kept = new Set(after.map(keyOf));
  const earlier = new Map(before.flat().map((rule) => [keyOf(rule), rule]));
  return {
    added: after.filter((rule) => states.some((state) => !state.has(keyOf(rule)))),
    removed: [...earlier].flatMap(([key, rule]) => (kept.has(key) ? [] : rule)),
  };
}

function keyOf({ chain, rule }: NatRule): string {
  return `${chain} ${rule}`;
}
