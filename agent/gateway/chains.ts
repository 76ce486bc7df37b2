/**
 * What has to be done to have firewall chains of our own, and one jump to each: text for `iptables-restore --noflush`, from what
 * `iptables-save` says. Every chain whose name begins with OVERLAYD is ours, also one that an earlier run left.
 */
export interface Chain {
  readonly table: 'mangle' | 'filter' | 'nat';
  readonly name: `OVERLAYD${string}`;
  /** The built-in chain that jumps to it. */
  readonly hook: string;
  /** The jump comes first, behind that to this chain; undefined: it may stand anywhere. */
  readonly behind?: string;
  /** As `iptables-save` writes them. */
  readonly rules: readonly string[];
}

/** The rules of each chain, by table and chain. */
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
 * The changes that leave exactly the `wanted` chains of overlayd; empty if there are none. `isSame` compares a wanted chain with the
 * kernel's rules, which another version of iptables may print differently.
 */
export function repairsFor(
  saved: string,
  wanted: readonly Chain[],
  isSame: (chain: Chain, there: readonly string[]) => boolean = isEqual,
): string {
  const tables = readRules(saved);
  return [...new Set([...wanted.map(({ table }) => table), ...tables.keys()])]
    .map((table) => {
      const there = tables.get(table) ?? new Map<string, readonly string[]>();
      const own = wanted.filter((chain) => chain.table === table);
      const names = own.map(({ name }) => name);
      // Removals last: before them, the places of rules are those that were read.
      const lines = [...own.flatMap((chain) => repairs(chain, there, isSame)), ...removals(there, names)];
      return lines.length === 0 ? '' : [`*${table}`, ...lines, 'COMMIT', ''].join('\n');
    })
    .join('');
}

function isEqual({ rules }: Chain, there: readonly string[]): boolean {
  return rules.join('\n') === there.join('\n');
}

function repairs(
  chain: Chain,
  there: ReadonlyMap<string, readonly string[]>,
  isSame: (chain: Chain, there: readonly string[]) => boolean,
): string[] {
  const { name, rules } = chain;
  const before = there.get(name);
  const jumps = jumpsFor(chain, there.get(chain.hook) ?? []);
  if (before !== undefined && isSame(chain, before)) return jumps;
  // Named so, a chain that is there is emptied.
  return [`:${name} - [0:0]`, ...rules.map((rule) => `-A ${name} ${rule}`), ...jumps];
}

/** Nothing where one jump stands in its place. */
function jumpsFor({ name, hook, behind }: Chain, there: readonly string[]): string[] {
  const jump = `-j ${name}`;
  const others = there.filter((rule) => rule !== jump);
  const place = behind === undefined ? 0 : others.indexOf(`-j ${behind}`) + 1;
  const count = there.length - others.length;
  const isFirst = there.slice(place, there.indexOf(jump)).every((rule) => OWN_JUMP.test(rule));
  if (count === 1 && (behind === undefined || isFirst)) return [];
  const old = Array.from({ length: count }, () => `-D ${hook} ${jump}`);
  return [...old, behind === undefined ? `-A ${hook} ${jump}` : `-I ${hook} ${place + 1} ${jump}`];
}

/** Chains of ours that are not `kept`, and every rule that jumps to them. */
function removals(there: ReadonlyMap<string, readonly string[]>, kept: readonly string[]): string[] {
  const gone = [...there.keys()].filter((name) => isOwnChain(name) && !kept.includes(name));
  const jumps = [...there]
    .filter(([name]) => !gone.includes(name))
    .flatMap(([name, rules]) =>
      rules
        .filter((rule) => gone.includes(/-[jg] (\S+)$/.exec(rule)?.[1] ?? ''))
        .map((rule) => `-D ${name} ${rule}`),
    );
  return [...jumps, ...gone.map((name) => `-F ${name}`), ...gone.map((name) => `-X ${name}`)];
}
