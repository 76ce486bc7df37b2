/**
 * Finds services whose backends have different ingress rules. The load balancer ignores policy, so a client
 * that only some backends allow loses a part of its connections. A container's own rules are not replicated,
 * so this check asks the other hosts.
 */
import { setTimeout as pause } from 'node:timers/promises';
import { formatRule, parseRules } from '../../../proto/policy/rules.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import type { Service } from '../../overlay/services/schemas.ts';
import type { ContainerPolicy } from '../flows/schemas.ts';

export interface BackendSources {
  /** The services of the networks that have a policy mode. */
  readonly services: readonly Pick<Service, 'network' | 'name' | 'members'>[];
  readonly policies: () => Promise<readonly ContainerPolicy[]>;
}

/** A silent host has its own finding, and must not hold up the doctor. */
const ANSWER_MS = 5_000;

export async function backendFindings({ services, policies }: BackendSources): Promise<Finding[]> {
  const shared = services.filter(({ members }) => members.length > 1);
  if (shared.length === 0) return [];
  const rows = await Promise.race([policies(), pause(ANSWER_MS, [], { ref: false })]);
  const byAddress = new Map(
    rows.flatMap((row) => row.addresses.map((ip) => [`${row.network} ${row.host} ${ip}`, row] as const)),
  );
  const findings = shared.flatMap(({ network, name, members }): Finding | [] => {
    const backends = members.flatMap(
      ({ host, addresses: [ip] }) => byAddress.get(`${network} ${host} ${ip}`) ?? [],
    );
    // A closed container has its own finding.
    const [first, ...others] = backends.filter(({ problem }) => problem === undefined);
    const rules = first && rulesOf(first);
    const other = others.find((each) => rulesOf(each) !== rules);
    if (first === undefined || other === undefined) return [];
    const fix =
      first.project !== undefined && other.project !== undefined && first.project !== other.project
        ? `They belong to the Compose projects ${first.project} and ${other.project}. Rename one of the services, or give the projects separate networks.`
        : `Compare them with "overlayd policy ls ${network}", and give all backends the same rules.`;
    return {
      check: 'policy',
      severity: 'warn',
      what: `the backends of "${name}" on network "${network}" have different ingress rules, such as "${first.name}" on ${first.host} and "${other.name}" on ${other.host}, so a client may reach only some of them`,
      cure: fix,
    };
  });
  return limited(findings);
}

/** The same text for lists that differ only in order and spelling. */
function rulesOf({ allow }: ContainerPolicy): string | undefined {
  const texts = allow?.flatMap(({ text }) => parseRules(text).value?.map(formatRule) ?? text);
  return texts && [...new Set(texts)].sort().join();
}
