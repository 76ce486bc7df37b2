/**
 * Compares the output of `iptables-save` with the chains that overlayd needs, and produces the input for
 * `iptables-restore --noflush` that corrects the difference. Each chain gets exactly one jump from a built-in chain.
 *
 * Every chain whose name begins with OVERLAYD belongs to overlayd, including those that an earlier run left behind.
 */
export interface Chain {
  readonly table: 'mangle' | 'filter' | 'nat';
  readonly name: `OVERLAYD${string}`;
  /** The built-in chain that jumps to this chain. */
  readonly hook: string;
  /** The jump must come before the rules of other programs in `hook`. Otherwise any position is fine. */
  readonly isFirst?: boolean;
  /** Like `isFirst`, but the jump to the chain named here comes before it. */
  readonly after?: string;
  /** The rules in the syntax of `iptables-save`, without `-A CHAIN`. */
  readonly rules: readonly string[];
}

/** The parsed output of `iptables-save`: the rules by table and chain. */
export type Saved = ReadonlyMap<string, ReadonlyMap<string, readonly string[]>>;

const OWN_JUMP = /^-j OVERLAYD/;

export function isOwnChain(name: string): boolean {
  return name.startsWith('OVERLAYD');
}

export function readRules(saved: string): Saved {
  const tables = new Map<string, Map<string, string[]>>();
  let chains = new Map<string, string[]>();
  for (const line of saved.split('\n')) {
    if (line.startsWith('*')) tables.set(line.slice(1).trim(), (chains = new Map<string, string[]>()));
    const [, chain] = /^:(\S+) /.exec(line) ?? [];
    if (chain !== undefined) chains.set(chain, []);
    const [, name, rule = ''] = /^-A (\S+) ?(.*)$/.exec(line) ?? [];
    if (name !== undefined) chains.get(name)?.push(rule.trim());
  }
  return tables;
}

/**
 * The changes that leave exactly the `desired` chains of overlayd; empty if actual are none. `isSame` compares a desired chain with the
 * kernel's rules, which another version of iptables may print differently.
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
  actual: ReadonlyMap<string, readonly string[]>,
  isSame: (chain: Chain, actual: readonly string[]) => boolean,
): string[] {
  const { name, rules } = chain;
  const before = actual.get(name);
  const jumps = jumpsFor(chain, actual.get(chain.hook) ?? []);
  if (before !== undefined && isSame(chain, before)) return jumps;
  // Declaring a chain creates it, or flushes it if it exists.
  return [`:${name} - [0:0]`, ...rules.map((rule) => `-A ${name} ${rule}`), ...jumps];
}

/** Returns the commands that put the jump to the chain in its position; none if it is already there exactly once. */
function jumpsFor({ name, hook, isFirst, after }: Chain, actual: readonly string[]): string[] {
  const jump = `-j ${name}`;
  const others = actual.filter((rule) => rule !== jump);
  const position = after === undefined ? 0 : others.indexOf(`-j ${after}`) + 1;
  const count = actual.length - others.length;
  const isAnywhere = isFirst !== true && after === undefined;
  const isInPlace = actual.slice(position, actual.indexOf(jump)).every((rule) => OWN_JUMP.test(rule));
  if (count === 1 && (isAnywhere || isInPlace)) return [];
  const old = Array.from({ length: count }, () => `-D ${hook} ${jump}`);
  return [...old, isAnywhere ? `-A ${hook} ${jump}` : `-I ${hook} ${position + 1} ${jump}`];
}

/** Returns the commands that delete overlayd's chains other than `kept`, and every rule that jumps to them. */
function removals(actual: ReadonlyMap<string, readonly string[]>, kept: readonly string[]): string[] {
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
