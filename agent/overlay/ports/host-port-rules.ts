/**
 * Handles the rules in DOCKER-USER that name a mesh port as overlayd 0.3.0 showed it: by the virtual IP, or
 * by the host's port. The filter table sees a backend instead (gateway/mesh-table.ts), so they have no
 * effect, and the doctor reports them.
 *
 * An upgrade must not open what those rules have closed. On an upgraded host (upgrade-file.ts) the mangle
 * table, which still sees the virtual IP, therefore gets a copy of them.
 */
import { cidrContains, hostRoute } from '../../../proto/prefix.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Chain } from '../gateway/chains.ts';
import type { ShownPort, ShownPorts } from '../gateway/mesh-table.ts';
import { DOCKER_USER, listsPort, parseRule } from '../gateway/saved-rules.ts';
import type { Saved, Table } from '../gateway/saved-rules.ts';

const CHAIN = 'OVERLAYD-MESH';
/** The mangle table cannot reject, and an ACCEPT there would skip its other rules. */
const COPIED_TARGETS: Readonly<Record<string, string>> = {
  ACCEPT: 'RETURN',
  RETURN: 'RETURN',
  DROP: 'DROP',
  REJECT: 'DROP',
};
const DESTINATION = /(! )?-d (\S+) ?/;
const REWRITE =
  'Name the port of the containers, as for a bridge network. Or match the host\'s port with "-m conntrack --ctorigdstport PORT".';

export function hostPortChain(shown: ShownPorts): Chain {
  return {
    table: 'mangle',
    name: CHAIN,
    hook: 'FORWARD',
    position: 'first',
    rules: [],
    derivedRules: (filter) => copiedRules(filter, shown),
  };
}

/** Whether the kernel has a copy of an earlier run, or a denial that names the virtual IP. */
export function hasOldMeshRules(saved: Saved, virtualIp: string): boolean {
  const rules = saved.get('filter')?.get(DOCKER_USER) ?? [];
  return saved.get('mangle')?.has(CHAIN) === true || lastDenial(rules, { virtualIp, ports: [] }) >= 0;
}

/**
 * Reports the rules that name a host port. `upgradeFile` is the path of the file that turns the copies on; it
 * is undefined on a host that makes none.
 */
export function hostPortFindings(saved: Saved, shown: ShownPorts, upgradeFile?: string): Finding[] {
  const rules = shown.ports.length === 0 ? [] : (saved.get('filter')?.get(DOCKER_USER) ?? []);
  const last = upgradeFile === undefined ? -1 : lastDenial(rules, shown);
  return rules.flatMap((rule, i): Finding | [] => {
    if (!namesHostPort(rule, shown) || isRangeAfterExceptions(rule, rules.slice(0, i), shown)) return [];
    const text = `-A ${DOCKER_USER} ${rule}`;
    if (i > last || copiedTarget(rule) === undefined) {
      const what = `a firewall rule names the host's side of a mesh port, and so has no effect on it: ${text}`;
      return { check: 'published-ports', severity: 'warn', what, cure: REWRITE };
    }
    return {
      check: 'published-ports',
      severity: 'info',
      what: `a firewall rule names the host's side of a mesh port, and applies to it only because this host was upgraded: ${text}`,
      cure: `${REWRITE} When no mesh port depends on such a rule, set "copiesMeshRules" to false in ${upgradeFile}, and restart overlayd.`,
    };
  });
}

/** The denials that name a host port, with the exceptions that precede them. */
function copiedRules(filter: Table, shown: ShownPorts): string[] {
  const rules = shown.ports.length === 0 ? [] : (filter.get(DOCKER_USER) ?? []);
  const copies = rules.slice(0, lastDenial(rules, shown) + 1).flatMap((rule) => {
    const [{ matches }, target] = [parseRule(rule), copiedTarget(rule)];
    if (target === undefined || (target === 'DROP' && !namesHostPort(rule, shown))) return [];
    // An exception for a backend cannot match in the mangle table, so its copy names the host's port.
    const translated = shown.ports
      .filter((port) => isExceptionFor(rule, port))
      .map(({ hostPort }) =>
        matches.replace(DESTINATION, '').replace(/(--dports?) \S+/, (_, flag) => `${flag} ${hostPort}`),
      );
    return [matches, ...translated].map((each) => `${each} -j ${target}`.trim());
  });
  return copies.length === 0 ? [] : [`! -d ${hostRoute(shown.virtualIp)} -j RETURN`, ...new Set(copies)];
}

function copiedTarget(rule: string): string | undefined {
  return COPIED_TARGETS[parseRule(rule).target];
}

function lastDenial(rules: readonly string[], shown: ShownPorts): number {
  return rules.findLastIndex((rule) => copiedTarget(rule) === 'DROP' && namesHostPort(rule, shown));
}

function namesHostPort(rule: string, { virtualIp, ports }: ShownPorts): boolean {
  const { matches } = parseRule(rule);
  const destination = destinationOf(matches);
  if (destination !== undefined) return destination === hostRoute(virtualIp);
  return ports.some(
    ({ protocol, hostPort, port }) =>
      matches.includes(`-p ${protocol} `) &&
      listsPort(matches, hostPort) === true &&
      listsPort(matches, port) === false,
  );
}

/**
 * Whether the rule allows the backend by both its subnet and its port. A rule with only one of them may have
 * been written for other containers, and must not open a port that was closed before the upgrade.
 */
function isExceptionFor(rule: string, { protocol, ip, port }: ShownPort): boolean {
  const { matches } = parseRule(rule);
  return (
    copiedTarget(rule) === 'RETURN' &&
    matches.includes(`-p ${protocol} `) &&
    listsPort(matches, port) === true &&
    cidrContains(destinationOf(matches) ?? '', ip)
  );
}

/** A range of ports is not aimed at the mesh ports in it if the rules before it allow their backends. */
function isRangeAfterExceptions(rule: string, before: readonly string[], shown: ShownPorts): boolean {
  if (!/--dports? \S*:/.test(rule)) return false;
  const ports = shown.ports.filter((port) => !before.some((each) => isExceptionFor(each, port)));
  return !namesHostPort(rule, { ...shown, ports });
}

function destinationOf(matches: string): string | undefined {
  const [, not, destination] = DESTINATION.exec(matches) ?? [];
  return not === undefined ? destination : undefined;
}
