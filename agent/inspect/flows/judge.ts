/**
 * Judges logged flows by written rules, which need not be in force. `suggest` and `apply` use it.
 *
 * It goes by the names in the log, because the containers may be gone, and their addresses given to others.
 */
import { isInAny } from '../../../proto/policy/classes.ts';
import { filtersByDnsRules, isWildcard, matchesName, mayResolve } from '../../../proto/policy/dns-rules.ts';
import { coversPort } from '../../../proto/policy/match.ts';
import { qualifiedNames } from '../../../proto/policy/names-record.ts';
import type { Direction } from '../../../proto/policy/rows.ts';
import { parseRules } from '../../../proto/policy/rules.ts';
import type { Peer, Rule } from '../../../proto/policy/rules.ts';
import type { OwnLists, SourcedRule, StoredRules, SummedLists } from '../../../proto/policy/stored-rules.ts';
import type { Path } from './advice.ts';
import { isDeniedQuery, isDockerQuery } from './dns-names.ts';
import { NON_IP } from './schemas.ts';
import type { ContainerPolicy, Decision, Flow, FlowEnd } from './schemas.ts';

export type Container = Pick<FlowEnd, 'network' | 'host' | 'name' | 'runtime' | 'workload' | 'project'>;
export type Wanted = Omit<Rule, 'text'>;
type Named = Container & Pick<FlowEnd, 'policyName' | 'ownNames'>;

export const containerKey = ({ network, host, name }: Container): string =>
  JSON.stringify([network, host, name]);
const workloadKey = ({ network, runtime, project, workload }: Container): string =>
  JSON.stringify([network, runtime, project, workload]);

/** The container whose rules judge a flow in this direction, the other end, and the logged decision. */
export function sideOf(
  flow: Flow,
  direction: Direction,
): [own: FlowEnd, other: FlowEnd, Decision | undefined] {
  return direction === 'in' ? [flow.to, flow.from, flow.ingress] : [flow.from, flow.to, flow.egress];
}

/** The texts of a container's own lists. A pod has no others. */
export function ownTexts({ own, allow, allowOut }: ContainerPolicy): NonNullable<ContainerPolicy['own']> {
  return own ?? { allow: allow?.map(({ text }) => text), allowOut: allowOut?.map(({ text }) => text) };
}

export class FlowJudge {
  readonly #storedOf: (network: string) => StoredRules;
  readonly #running = new Map<string, ContainerPolicy>();
  readonly #lists = new Map<string, SummedLists>();
  /** A list of rules asks for the names of the same peer once per rule. */
  #lastNames: { readonly end: Named; readonly names: ReadonlySet<string> } | undefined;

  constructor(containers: readonly ContainerPolicy[], storedOf: (network: string) => StoredRules) {
    this.#storedOf = storedOf;
    for (const each of containers) this.#running.set(containerKey(each), each).set(workloadKey(each), each);
  }

  /** All policy names of a container, with the groups that stored entries give it. */
  namesOf(end: Named): ReadonlySet<string> {
    if (this.#lastNames?.end !== end)
      this.#lastNames = { end, names: this.#storedOf(end.network ?? '').withGroups(this.#ownNames(end)) };
    return this.#lastNames.names;
  }

  /** A container that is gone is taken to have the own rules of a running one of its workload. */
  listsOf(end: Named): SummedLists {
    return this.#lists.getOrInsertComputed(containerKey(end), () => {
      const running = this.#runningLike(end);
      const own = running === undefined ? {} : ownLists(running);
      return this.#storedOf(end.network ?? '').addTo(own, this.#ownNames(end));
    });
  }

  /** Whether the container at this side of the flow would refuse it under `labels`, or else under `deny`. */
  refuses(flow: Flow, direction: Direction, mode: string): boolean {
    const [own, other, decision] = sideOf(flow, direction);
    if (own.kind !== 'container' || own.runtime === 'kubernetes' || isBuiltIn(decision)) return false;
    const lists = this.listsOf(own);
    if (flow.protocol === NON_IP) return mode !== 'labels' || (lists.in ?? lists.out) !== undefined;
    const rules = lists[direction];
    if (rules === undefined && (direction === 'out' || mode === 'labels')) return false;
    // The rules of a container that is gone are known only from its verdicts.
    if (isOwnRule(decision) && !this.knowsRulesOf(own)) return false;
    const inForce = rules?.filter(isInForce) ?? [];
    if (isDeniedQuery(other)) return !mayResolve(inForce, other.name);
    // A rule for the address does not help a container that cannot resolve the name.
    if (other.dnsName !== undefined && !mayResolve(inForce, other.dnsName)) return true;
    return !this.covers(inForce, flow, direction) && !(isDockerQuery(flow) && filtersByDnsRules(inForce));
  }

  /** Whether these rules together allow the flow for all its logged addresses. */
  covers(rules: readonly Wanted[], flow: Path & Pick<Flow, 'egress'>, direction: Direction): boolean {
    if (flow.protocol === NON_IP) return false;
    const [own, other] = direction === 'in' ? [flow.to, flow.from] : [flow.from, flow.to];
    const peers = rules
      .filter((rule) => coversPort(rule, flow.protocol, flow.port ?? 0))
      .map(({ peer }) => peer);
    if (peers.some((peer) => this.#isPeer(peer, other, own.network ?? ''))) return true;
    const patterns = peers.flatMap((peer) => (peer.kind === 'dns' ? peer.pattern : []));
    if (patterns.length > 0 && isNamedBy(patterns, other, flow.egress)) return true;
    const prefixes = peers.flatMap((peer) => (peer.kind === 'prefix' ? peer.prefix : []));
    return (
      prefixes.length > 0 &&
      other.addresses.length > 0 &&
      other.addresses.every((ip) => isInAny(prefixes, ip))
    );
  }

  /** Whether the container or another of its workload is running, so that its own rules are known. */
  knowsRulesOf(end: Container): boolean {
    return this.#runningLike(end) !== undefined;
  }

  #isPeer(peer: Peer, end: FlowEnd, ownNetwork: string): boolean {
    if (peer.kind === 'prefix' || peer.kind === 'dns') return false;
    if (peer.kind === 'outside') return end.network === undefined;
    if (peer.kind !== 'name' && peer.kind !== 'any') return end.kind === peer.kind;
    if ((peer.network ?? ownNetwork).toLowerCase() !== end.network?.toLowerCase()) return false;
    return peer.kind === 'any' || (end.kind === 'container' && this.namesOf(end).has(peer.name));
  }

  #runningLike(end: Container): ContainerPolicy | undefined {
    return this.#running.get(containerKey(end)) ?? this.#running.get(workloadKey(end));
  }

  /** Only the container's own host logs all its names. */
  #ownNames(end: Named): readonly string[] {
    const running = this.#running.get(containerKey(end));
    const known = running?.ownNames ?? end.ownNames;
    if (known !== undefined) return known;
    const { name, workload, policyName, project } = end;
    const qualified = qualifiedNames({ project, compose: policyName });
    return [name, workload, policyName, ...qualified, ...(running?.names ?? [])].flatMap(
      (each) => each?.toLowerCase() ?? [],
    );
  }
}

/** The logged rule counts too, because it may have matched another name, or one that the log has not kept. */
function isNamedBy(
  patterns: readonly string[],
  { kind, dnsName }: FlowEnd,
  egress: Decision | undefined,
): boolean {
  const logged = parseRules(egress?.rule ?? '').value?.[0]?.peer;
  const names = [dnsName ?? [], logged?.kind === 'dns' ? logged.pattern : []].flat();
  return patterns.some(
    (pattern) =>
      (kind === 'internet' || !isWildcard(pattern)) && names.some((name) => matchesName(pattern, name)),
  );
}

export function isInForce({ isSurplus }: SourcedRule): boolean {
  return isSurplus !== true;
}

/** A built-in rule has no number, and needs no written one. */
export function isBuiltIn(decision: Decision | undefined): boolean {
  return decision?.cause === 'rule' && decision.rule !== undefined && decision.number === undefined;
}

/** Whether a label or an option of the container has allowed the flow. */
export function isOwnRule(decision: Decision | undefined): boolean {
  return decision?.cause === 'rule' && decision.stored === undefined;
}

function ownLists(container: ContainerPolicy): OwnLists {
  const { allow, allowOut, isEgressOfImage } = ownTexts(container);
  const parsed = (texts: readonly string[] | undefined): Rule[] | undefined =>
    texts?.flatMap((text) => parseRules(text).value ?? []);
  return { allow: parsed(allow), allowOut: parsed(allowOut), isEgressOfImage };
}
