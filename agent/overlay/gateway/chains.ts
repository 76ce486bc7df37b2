/**
 * Compares the output of `iptables-save` with the chains that overlayd needs, and produces the input for
 * `iptables-restore --noflush` that corrects the difference. Each chain gets exactly one jump from a built-in
 * chain.
 *
 * Every chain whose name begins with OVERLAYD belongs to overlayd, including those that an earlier run left
 * behind.
 */
import { acceptPosition } from './accept-position.ts';
import { readRules } from './saved-rules.ts';
import type { Table } from './saved-rules.ts';

export interface Chain {
  readonly table: 'mangle' | 'filter' | 'nat';
  readonly name: `OVERLAYD${string}`;
  /** The built-in chain that jumps to this chain. */
  readonly hook: string;
  /**
   * `first`: the jump comes before the rules of other programs in `hook`. `last`: only the hook's default
   * follows it (accept-position.ts). Otherwise the jump is appended and never moved, like Docker's NAT
   * rules.
   */
  readonly position?: 'first' | 'last';
  /** The rules in the syntax of `iptables-save`, without `-A CHAIN`. */
  readonly rules: readonly string[];
  /** Returns the rules that depend on other programs' rules in the filter table. They precede `rules`. */
  readonly derivedRules?: (filter: Table) => readonly string[];
}

/** The NAT chain of this host's own clients. It also serves the proxy, so it needs no forwarding. */
export const HOST_SOURCE_CHAIN = 'OVERLAYD-SOURCE';
const OWN_JUMP = /^-j OVERLAYD/;

export function isOwnChain(name: string): boolean {
  return name.startsWith('OVERLAYD');
}

/**
 * Adds the derived rules to the chains. A chain that has only derived rules exists only while it has some.
 */
export function withDerivedRules(chains: readonly Chain[], filter: Table): Chain[] {
  return chains.flatMap((chain) => {
    const { derivedRules, ...plain } = chain;
    if (derivedRules === undefined) return chain;
    const rules = [...derivedRules(filter), ...plain.rules];
    return rules.length === 0 ? [] : { ...plain, rules };
  });
}

/**
 * The changes that leave exactly the `desired` chains of overlayd; empty if there are none. `isSame` compares
 * a desired chain with the kernel's rules, which another version of iptables may print differently.
 */
export function repairsFor(
  saved: string,
  desired: readonly Chain[],
  isSame: (chain: Chain, actual: readonly string[]) => boolean = isEqual,
): string {
  const tables = readRules(saved);
  return [...new Set([...desired.map(({ table }) => table), ...tables.keys()])]
    .map((table) => {
      const actual = tables.get(table) ?? new Map<string, readonly string[]>();
      const own = desired.filter((chain) => chain.table === table);
      const names = own.map(({ name }) => name);
      // Removals come last, because they shift the rule positions that the insertions refer to.
      const lines = [...own.flatMap((chain) => repairs(chain, actual, isSame)), ...removals(actual, names)];
      return lines.length === 0 ? '' : [`*${table}`, ...lines, 'COMMIT', ''].join('\n');
    })
    .join('');
}

function isEqual({ rules }: Chain, actual: readonly string[]): boolean {
  return rules.join('\n') === actual.join('\n');
}

function repairs(
  chain: Chain,
  actual: Table,
  isSame: (chain: Chain, actual: readonly string[]) => boolean,
): string[] {
  const { name, rules } = chain;
  const before = actual.get(name);
  const jumps = jumpsFor(chain, actual);
  if (before !== undefined && isSame(chain, before)) return jumps;
  // Declaring a chain creates it, or flushes it if it exists.
  return [`:${name} - [0:0]`, ...rules.map((rule) => `-A ${name} ${rule}`), ...jumps];
}

/**
 * Returns the commands that put the jump to the chain in its position; none if it is already there exactly
 * once.
 */
function jumpsFor({ name, hook, position }: Chain, table: Table): string[] {
  const jump = `-j ${name}`;
  const actual = table.get(hook) ?? [];
  const others = actual.filter((rule) => rule !== jump);
  const count = actual.length - others.length;
  // Of several jumps, the last one counts.
  const current = count === 0 ? undefined : actual.lastIndexOf(jump) - (count - 1);
  let wanted = current ?? others.length;
  if (position === 'last') wanted = acceptPosition(table, others);
  if (position === 'first' && !others.slice(0, wanted).every((rule) => OWN_JUMP.test(rule))) wanted = 0;
  if (count === 1 && wanted === current) return [];
  const old = Array.from({ length: count }, () => `-D ${hook} ${jump}`);
  // A position would be too early if another program has inserted a rule since the listing.
  const isAppended = wanted === others.length && position !== 'first';
  return [...old, isAppended ? `-A ${hook} ${jump}` : `-I ${hook} ${wanted + 1} ${jump}`];
}

/**
 * Returns the commands that delete overlayd's chains other than `kept`, and every rule that jumps to them.
 */
function removals(actual: Table, kept: readonly string[]): string[] {
  const gone = [...actual.keys()].filter((name) => isOwnChain(name) && !kept.includes(name));
  const jumps = [...actual]
    .filter(([name]) => !gone.includes(name))
    .flatMap(([name, rules]) =>
      rules
        .filter((rule) => gone.includes(/-[jg] (\S+)$/.exec(rule)?.[1] ?? ''))
        .map((rule) => `-D ${name} ${rule}`),
    );
  return [...jumps, ...gone.map((name) => `-F ${name}`), ...gone.map((name) => `-X ${name}`)];
}
