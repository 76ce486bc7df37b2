/** Parses the output of `iptables-save`. */

/** The rules of one table by chain, in the syntax of `iptables-save`, without `-A CHAIN`. */
export type Table = ReadonlyMap<string, readonly string[]>;
/** The tables by name. */
export type Saved = ReadonlyMap<string, Table>;

/** The chain in which operators and ufw-docker put their rules for containers. */
export const DOCKER_USER = 'DOCKER-USER';
/** The rule in FORWARD that leads to overlayd's ACCEPT rules. */
export const ACCEPT_JUMP = '-j OVERLAYD';
/** Stands for a rule, or for its conditions, in a table that was read through netlink. */
export const PLACEHOLDER = '(nft rule)';

const COMMENT = /-m comment --comment (?:"(?:[^"\\]|\\.)*"|\S+) ?/g;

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

/** `matches` is empty for a rule that matches every packet, and `target` for one that only counts. */
export function parseRule(rule: string): { readonly matches: string; readonly target: string } {
  const bare = rule.replaceAll(COMMENT, '');
  const [, matches = bare, target = ''] = /^(|.*? )-[jg] (\S+)/.exec(bare) ?? [];
  return { matches: matches.trim(), target };
}

/** Whether `--dport` or `--dports` lists the port; undefined if the matches have neither, or negate it. */
export function listsPort(matches: string, port: number): boolean | undefined {
  const [, ports] = /(?<!! )--dports? (\S+)/.exec(matches) ?? [];
  return ports?.split(',').some((range) => {
    const [first = 0, last = first] = range.split(':').map(Number);
    return port >= first && port <= last;
  });
}
