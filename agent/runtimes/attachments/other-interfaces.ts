/**
 * Reports the namespaces that have rules, and an interface of another network that bypasses them. No runtime
 * tells a plugin about its other networks, so the report looks into the namespace.
 */
import { isEnforcing } from '../../../proto/policy/compile.ts';
import { everySeconds } from '../../platform/base/beat.ts';
import { wallMs } from '../../platform/base/clock.ts';
import { FindingLog, limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Log } from '../../platform/base/log.ts';
import type { Feature } from '../../platform/feature/feature.ts';
import type { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { endpointAlias } from '../../platform/io/tap/tap-ownership.ts';
import { ruleBypassFinding } from '../../overlay/endpoints/bypass.ts';
import { nameOf } from '../../overlay/endpoints/endpoint.ts';
import type { Endpoint } from '../../overlay/endpoints/endpoint.ts';
import type { PolicedEndpoint, PolicyEnforcer } from '../../overlay/policy/interface.ts';
import type { Namespaces } from './namespaces.ts';
import { RUNTIME } from './runtime.ts';

/** The kinds of interfaces that runtimes give a container. A tunnel's traffic passes one of them. */
const KINDS = new Set(['veth', 'macvlan', 'ipvlan']);
/**
 * The ages at which a namespace is examined for the log. A runtime has usually set up the other networks of a
 * container by the first one, but takes longer on a busy host.
 */
const AGES_SECONDS = [2, 30] as const;

/** The doctor enters every namespace that has rules. For the log, only new and changed ones are entered. */
export function reportOtherInterfaces(
  namespaces: Namespaces,
  policy: Pick<PolicyEnforcer, 'list'>,
  log: Log,
): Feature {
  const logged = new FindingLog(log);
  /** The age for which each endpoint was last examined. */
  const examined = new WeakMap<Endpoint, number | undefined>();

  const examine = async (all: readonly PolicedEndpoint[]): Promise<Finding[]> => {
    const findings: Finding[] = [];
    for (const each of all.filter(hasRules)) {
      // A namespace that cannot be entered has ended, or has a finding of its own.
      const look = namespaces.with(each.endpoint.netns ?? '', (interfaces) => bypassesOf(each, interfaces));
      findings.push(...(await look.catch(() => [])));
    }
    return findings;
  };

  const isDue = ({ endpoint }: PolicedEndpoint): boolean => examined.get(endpoint) !== reachedAge(endpoint);

  return {
    findings: async () => limited(logged.replace(await examine(policy.list()))),
    close: everySeconds(AGES_SECONDS[0], () => {
      const due = policy.list().filter(hasRules).filter(isDue);
      for (const { endpoint } of due) examined.set(endpoint, reachedAge(endpoint));
      void examine(due).then((findings) => logged.add(findings));
    }),
  };
}

function reachedAge({ sinceMs }: Endpoint): number | undefined {
  return AGES_SECONDS.findLast((seconds) => Math.abs(wallMs() - sinceMs) >= seconds * 1_000);
}

function hasRules({ endpoint, mode, lists }: PolicedEndpoint): boolean {
  return endpoint.runtime === RUNTIME && mode !== 'off' && (lists.in ?? lists.out) !== undefined;
}

function bypassesOf(
  { endpoint, network, mode, lists }: PolicedEndpoint,
  interfaces: RemoteInterfaces,
): Finding[] {
  const others = interfaces
    .list()
    .filter(({ isUp, kind, alias }) => isUp && KINDS.has(kind) && !alias.startsWith(endpointAlias('')));
  const isConfined = lists.out !== undefined && isEnforcing(mode);

  return others.flatMap((link): Finding | [] => {
    if (interfaces.addressesOf(link).length === 0) return [];
    return ruleBypassFinding({
      container: nameOf(endpoint),
      network: network.name,
      paths: [link.name],
      opensEgress: isConfined && interfaces.defaultRoutesOf(link).length > 0,
    });
  });
}
