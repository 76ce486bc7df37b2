/**
 * Works out which NAT rules an update of the firewall added, removed or repaired. The kernel applies NAT
 * rules to the first packet of a flow only, so every such change can leave wrong entries in connection
 * tracking.
 */
import { isOwnChain } from './chains.ts';
import type { Chain } from './chains.ts';
import type { Saved } from './saved-rules.ts';

export interface NatRule {
  readonly chain: string;
  /** In the syntax of `iptables-save`, without `-A CHAIN`. */
  readonly rule: string;
}

export interface NatChange {
  readonly family: 4 | 6;
  /**
   * Rules that are new, and rules that were repaired because they, or the jump to their chain, were missing.
   */
  readonly added: readonly NatRule[];
  /**
   * Rules that are gone, including those of an earlier run. A changed rule is one removed and one added rule.
   */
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
 * Returns the added and removed rules. `before` lists every state in which the rules were seen since the last
 * report.
 */
export function natDifference(
  before: readonly (readonly NatRule[])[],
  after: readonly NatRule[],
): Pick<NatChange, 'added' | 'removed'> {
  const states = before.map(testFor);
  const isKept = testFor(after);
  const gone = before.flatMap((rules) => rules.filter((rule) => !isKept(rule)));
  return {
    added: after.filter((rule) => states.some((contains) => !contains(rule))),
    removed: [...new Map(gone.map((each) => [`${each.chain} ${each.rule}`, each])).values()],
  };
}

/** Returns a test of whether a rule is among `rules`. */
function testFor(rules: readonly NatRule[]): (rule: NatRule) => boolean {
  const chains = new Map<string, Set<string>>();
  for (const { chain, rule } of rules) chains.getOrInsertComputed(chain, () => new Set()).add(rule);
  return ({ chain, rule }) => chains.get(chain)?.has(rule) === true;
}
