/** Findings about published ports that no ingress rule of their container opens. */
import { builtInSetOf } from '../../../../proto/policy/compile.ts';
import { coversPort } from '../../../../proto/policy/match.ts';
import type { PolicyRule } from '../../../../proto/policy/rows.ts';
import { formatRule } from '../../../../proto/policy/rules.ts';
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { nameOf } from '../../endpoints/endpoint.ts';
import type { PublishedPort } from '../../endpoints/endpoint.ts';
import type { PolicedEndpoint } from '../../policy/interface.ts';
import { editStoredRules } from '../../policy/rule-store.ts';
import { portKey } from '../mesh-ports.ts';
import type { MeshPort } from '../mesh-ports.ts';

type Port = Pick<PublishedPort, 'protocol' | 'hostIp' | 'hostPort' | 'port'>;

/** Kubernetes pods are left out, because no label would help them. */
export function policyFindings(
  endpoints: readonly PolicedEndpoint[],
  meshPorts: ReadonlyMap<string, MeshPort>,
): Finding[] {
  const restricted = endpoints.flatMap(({ state, rows, declared, ...rest }) =>
    state === 'active' && declared.compiled === undefined && rows !== undefined && rows.ingress !== 'open'
      ? { ...rest, ingress: rows.ingress }
      : [],
  );
  if (restricted.length === 0) return [];
  const meshPortsAt = new Map<string, Port[]>();
  for (const { protocol, hostPort, network, backends } of meshPorts.values())
    for (const { ip, port } of backends.values())
      meshPortsAt.getOrInsertComputed(`${network.name} ${ip}`, () => []).push({ protocol, hostPort, port });

  const findings = restricted.flatMap(({ endpoint, network, mode, ingress }) => {
    const mesh = endpoint.ips.flatMap((ip) => meshPortsAt.get(`${network.name} ${ip}`) ?? []);
    const peersOf = ({ protocol, port }: Port): string[] =>
      ingress.filter((rule) => coversPort(rule, protocol, port)).map(kindOf);
    const closed = [...(endpoint.published ?? []), ...mesh].filter((port) =>
      peersOf(port).every((kind) => kind === 'name' || kind === 'any'),
    );
    return closed.length > 0 ? closedFinding(nameOf(endpoint), network.name, closed, mode === 'audit') : [];
  });
  return limited(findings);
}

function kindOf({ peer }: PolicyRule): string {
  return ('set' in peer ? builtInSetOf(peer.set)?.kind : undefined) ?? 'prefix';
}

function portsText(ports: readonly Port[]): string {
  return listed([...new Set(ports.map(({ protocol, hostPort }) => portKey(protocol, hostPort)))]);
}

function ruleFor(kind: 'host' | 'outside', { protocol, port }: Port): string {
  return formatRule({ peer: { kind }, protocol, ports: [port, port] });
}

function closedFinding(
  container: string,
  network: string,
  ports: readonly Port[],
  isAudit: boolean,
): Finding {
  const [outside, host] = [ruleFor('outside', ports[0]!), ruleFor('host', ports[0]!)];
  return {
    check: 'policy',
    severity: isAudit ? 'info' : 'warn',
    what: `no ingress rule of container "${container}" opens its published ports ${portsText(ports)}${isAudit ? ', which the mode deny would close' : ''}`,
    cure: `Add a rule with the container's port, such as "${outside}" for all clients or "${host}" for the hosts. Recreate the container with it, or store it. ${editStoredRules(network)}`,
  };
}
