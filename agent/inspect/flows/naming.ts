/** Translates the addresses and rule numbers of the packet core into the names and texts that users know. */
import { DNS_PORT } from '../../../proto/names/message.ts';
import type { EndpointPolicy, PolicyNames } from '../../../proto/policy/declared.ts';
import { isForHosts } from '../../../proto/policy/compile.ts';
import { coversPort } from '../../../proto/policy/match.ts';
import { qualifiedNames } from '../../../proto/policy/names-record.ts';
import type { Direction } from '../../../proto/policy/rows.ts';
import { itemsOf, parseGroups, policyName } from '../../../proto/policy/rules.ts';
import { ownNames } from '../../../proto/policy/stored-rules.ts';
import { isOpaque, protocolName } from '../../datapath/dataplane/supervisor/policy-tables.ts';
import type { VerdictRecord } from '../../datapath/dataplane/policy.ts';
import { hostAddressOf } from '../../overlay/networks/host-gateway.ts';
import type {
  ContainerLookups,
  DescribedRule,
  PolicyEnforcer,
  PolicedEndpoint,
} from '../../overlay/policy/interface.ts';
import { deniedQueryEnd, withDnsNames } from './dns-names.ts';
import type { Observation } from './flow-log.ts';
import { NON_IP } from './schemas.ts';
import type { ContainerPolicy, Decision, FlowEnd } from './schemas.ts';

export interface NamingOptions {
  readonly self: string;
  readonly policy: Pick<PolicyEnforcer, 'identify' | 'matches'> & {
    readonly lookups: Pick<ContainerLookups, 'namesOf'>;
  };
  /** The runtime that asked for an attachment, such as `podman`. Undefined for other endpoints. */
  readonly attachedBy: (endpointId: string) => string | undefined;
}

const ANY_END: FlowEnd = { kind: 'unknown', name: '*', service: '*', addresses: [] };
const GATEWAY_DNS: Decision = {
  verdict: 'allowed',
  cause: 'rule',
  rule: 'DNS queries to the gateway address',
};

export function observationOf(
  options: NamingOptions,
  local: PolicedEndpoint,
  record: VerdictRecord,
): Observation {
  const { direction, source, destination, destinationPort } = record;
  const hasAddresses = !isOpaque(record);
  const protocol = hasAddresses ? protocolName(record.protocol) : NON_IP;
  const own = (address: string): FlowEnd =>
    localEndOf(options, local, hasAddresses ? address : (local.endpoint.ips[0] ?? address));
  const other = (address: string): FlowEnd =>
    hasAddresses ? remoteEndOf(options, local, address, record) : { ...ANY_END, network: local.network.name };
  return {
    direction,
    from: direction === 'in' ? other(source) : own(source),
    to: direction === 'in' ? own(destination) : other(destination),
    protocol,
    ...(['tcp', 'udp', 'sctp'].includes(protocol) && { port: destinationPort }),
    decision: decisionOf(local, record),
  };
}

/** `name` is undefined for the queries whose names were not kept. */
export function deniedQueryOf(
  options: NamingOptions,
  local: PolicedEndpoint,
  name: string | undefined,
): Observation {
  return {
    direction: 'out',
    from: localEndOf(options, local, local.endpoint.ips[0] ?? local.endpoint.mac),
    to: deniedQueryEnd(name),
    protocol: 'udp',
    port: DNS_PORT,
    decision: {
      verdict: 'denied',
      ...(local.state === 'active' ? { cause: 'no-rule' } : closedCause(local)),
    },
  };
}

/**
 * A frame for an unknown MAC is flooded, and is then also judged at the ports of containers that it is not
 * meant for.
 */
export function isStray(
  { policy }: NamingOptions,
  { endpoint, network }: PolicedEndpoint,
  record: VerdictRecord,
): boolean {
  const { direction, destination } = record;
  if (direction === 'out' || endpoint.ips.includes(destination) || endpoint.floating?.includes(destination))
    return false;
  return policy.identify(network.id, destination).kind === 'container';
}

function decisionOf(local: PolicedEndpoint, record: VerdictRecord): Decision {
  const { verdict, cause, direction } = record;
  if (isGatewayQuery(local, record)) return GATEWAY_DNS;
  if (cause === 'pending') return { verdict, ...closedCause(local) };
  const { compiled } = local.declared;
  const rule = local.rules.find((each) => each.direction === direction && each.id === record.rule);
  const isWritten = rule !== undefined && compiled === undefined && rule.id !== 0;
  const isolatedBy = cause === 'no-rule' ? compiled?.isolatedBy?.[direction] : undefined;
  return {
    verdict,
    cause,
    ...(rule !== undefined && { rule: rule.text }),
    ...(isWritten && { number: rule.stored?.number ?? rule.id }),
    ...(rule?.stored !== undefined && { stored: rule.stored.entry }),
    ...(isolatedBy !== undefined && { isolatedBy }),
  };
}

/** The log keeps the mistake, because a short job has ended before anybody can ask the doctor. */
function closedCause({ state, problem }: PolicedEndpoint): Pick<Decision, 'cause' | 'problem'> {
  return { cause: 'pending', ...(state === 'invalid' && { problem }) };
}

/**
 * Such a query needs no written rule. It is marked while egress is open too, so that `policy suggest` writes
 * none.
 */
function isGatewayQuery({ endpoint, network, declared }: PolicedEndpoint, record: VerdictRecord): boolean {
  return (
    record.direction === 'out' &&
    record.verdict === 'allowed' &&
    record.destinationPort === DNS_PORT &&
    endpoint.hasGatewayDns === true &&
    declared.compiled === undefined &&
    isGateway(network, record.destination)
  );
}

export function isGateway(network: PolicedEndpoint['network'], ip: string): boolean {
  return ip === hostAddressOf(network, ip.includes(':') ? 6 : 4);
}

/** The name of a local container, unless its runtime has not reported it yet. */
export function containerName({ endpoint, declared }: PolicedEndpoint): string | undefined {
  return endpoint.workload?.name ?? declared.names.container;
}

function localEndOf(options: NamingOptions, local: PolicedEndpoint, address: string): FlowEnd {
  const { names, declared } = local;
  const name = containerName(local) ?? local.endpoint.ips[0] ?? address;
  const runtime = runtimeOf(options, local);
  const groups = declared.groups === undefined ? [] : parseGroups(declared.groups).value;
  // The CNI adapter adds the task group after the user's groups.
  const nomadGroup = runtime === 'nomad' ? groups?.at(-1) : undefined;
  return {
    ...containerEnd(name, names, address),
    network: local.network.name,
    host: options.self,
    runtime,
    workload: declared.names.compose ?? names.service ?? nomadGroup ?? name,
    ...(runtime !== 'kubernetes' && { ownNames: ownNames(declared.names, groups) }),
  };
}

function remoteEndOf(
  { policy, self }: NamingOptions,
  local: PolicedEndpoint,
  address: string,
  record: VerdictRecord,
): FlowEnd {
  const { direction } = record;
  const found = policy.identify(local.network.id, address);
  const end = (kind: FlowEnd['kind'], name: string): FlowEnd => ({
    kind,
    name,
    service: name,
    addresses: [address],
  });
  if (found.kind === 'link') return { ...end('unknown', address), network: local.network.name };
  if (found.kind === 'subnet') return { ...end('unknown', address), network: found.network };
  if (
    found.kind === 'host' &&
    found.host !== undefined &&
    isViaPublishedPort(local, record, found.host === self)
  )
    return end('outside', 'outside');
  if (found.kind !== 'container') {
    // No `dns:` rule allows the address of a gateway or of the host link.
    const mayHaveName = direction === 'out' && (found.kind !== 'host' || found.host !== undefined);
    return withDnsNames(
      end(found.kind, found.kind),
      mayHaveName ? policy.lookups.namesOf(local, address) : [],
    );
  }
  const { network, host, names } = found;
  const name = found.name || names.container;
  if (name === undefined) return { ...end('unknown', address), network };
  return { ...containerEnd(name, names, address), network, host };
}

/**
 * Whether a connection from a host's address seems to have entered through another host's published port,
 * where that address does not count as `host`. A verdict lacks its origin, so this follows from the rules.
 */
function isViaPublishedPort(local: PolicedEndpoint, record: VerdictRecord, isOwnAddress: boolean): boolean {
  const { direction, destinationPort, rule, cause } = record;
  const { rows, endpoint } = local;
  if (direction === 'out' || cause === 'pending' || rows === undefined) return false;

  const protocol = protocolName(record.protocol);
  const forHosts = (rows.ingress === 'open' ? [] : rows.ingress).find(
    (each) => isForHosts(each) && coversPort(each, protocol, destinationPort),
  );
  if (forHosts !== undefined && local.declared.compiled === undefined)
    return rule === undefined || rule > forHosts.id;
  const isPublished = endpoint.published?.some(
    (each) => each.protocol === protocol && each.port === destinationPort,
  );
  return !isOwnAddress && isPublished === true;
}

function containerEnd(name: string, names: PolicyNames, address: string): FlowEnd {
  const [preferred] = ruleNames(names);
  return {
    kind: 'container',
    name,
    service: preferred ?? name,
    ...(preferred !== undefined && { policyName: preferred }),
    // Rules can name the project only together with a Compose service, which Podman's containers lack.
    ...(names.project !== undefined && names.compose !== undefined && { project: names.project }),
    addresses: [address],
  };
}

/** The names that a rule can use, starting with the one that outlives a container best. */
function ruleNames({ compose, service, groups = [], container }: PolicyNames): string[] {
  return [
    ...new Set([compose, service, ...groups, container].flatMap((name) => policyName(name ?? '') ?? [])),
  ];
}

function runtimeOf({ attachedBy }: NamingOptions, { endpoint, declared }: PolicedEndpoint): string {
  if (declared.names.pod !== undefined || declared.compiled !== undefined) return 'kubernetes';
  const runtime = attachedBy(endpoint.id);
  if (runtime === undefined) return declared.names.compose === undefined ? endpoint.runtime : 'compose';
  return ['podman', 'cni', 'nomad'].includes(runtime) ? runtime : 'attach';
}

/** A row of `overlayd policy ls`. */
export function containerPolicyOf(options: NamingOptions, local: PolicedEndpoint): ContainerPolicy {
  const { endpoint, network, problem, declared } = local;
  const end = localEndOf(options, local, endpoint.mac);
  const { name, service, runtime = '', workload = name, project } = end;
  const [allow, allowOut] = [rulesOf(options, local, 'in'), rulesOf(options, local, 'out')];
  return {
    network: network.name,
    host: options.self,
    name,
    service,
    runtime,
    workload,
    ...(project !== undefined && { project }),
    addresses: [...endpoint.ips],
    names: [...ruleNames(local.names), ...qualifiedNames(local.names).slice(0, 1)],
    state: stateOf(local),
    ...(problem !== undefined && { problem }),
    ...(allow !== undefined && { allow }),
    ...(allowOut !== undefined && { allowOut }),
    ...(end.ownNames !== undefined && { ownNames: end.ownNames, own: ownListsOf(declared) }),
  };
}

function ownListsOf({ allow, allowOut, isEgressOfImage }: EndpointPolicy): ContainerPolicy['own'] {
  return {
    ...(allow !== undefined && { allow: itemsOf(allow) }),
    ...(allowOut !== undefined && { allowOut: itemsOf(allowOut) }),
    ...(isEgressOfImage === true && { isEgressOfImage }),
  };
}

function stateOf({ state, mode, rows }: PolicedEndpoint): string {
  if (state !== 'active') return state;
  if (rows?.ingress === 'open' && rows.egress === 'open') return 'open';
  return mode === 'audit' ? 'audited' : 'enforced';
}

function rulesOf(
  { policy }: NamingOptions,
  local: PolicedEndpoint,
  direction: Direction,
): ContainerPolicy['allow'] {
  const { compiled, allow, allowOut } = local.declared;
  const written = direction === 'in' ? allow : allowOut;
  const rows = direction === 'in' ? compiled?.ingress : compiled?.egress;
  const list = local.lists[direction];
  if (compiled === undefined ? (written ?? list) === undefined : rows === 'open') return undefined;
  // Rules that are not in force are shown as written.
  if (local.state !== 'active') {
    const stored = list?.flatMap((rule) =>
      rule.stored ? { text: rule.text, stored: rule.stored.entry } : [],
    );
    return [...itemsOf(written ?? '').map((text) => ({ text })), ...(stored ?? [])];
  }
  const isBuiltIn = ({ id }: DescribedRule): boolean => compiled === undefined && id === 0;
  return local.rules
    .filter((rule) => rule.direction === direction && !isBuiltIn(rule))
    .map((rule) => {
      const matches = policy.matches(rule);
      const { text, stored, problem } = rule;
      return {
        text,
        ...(stored !== undefined && { stored: stored.entry }),
        ...(matches !== undefined && { matches }),
        ...(problem !== undefined && { problem }),
      };
    });
}
