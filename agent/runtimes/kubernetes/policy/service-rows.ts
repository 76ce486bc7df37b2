/**
 * The rows that let a pod with egress rules use Services. NetworkPolicy is about the real backend, but the
 * sender's port sees only the Service's address, and kube-proxy chooses the backend later.
 *
 * A packet to a ClusterIP returns to the packet core if its backend is on the pod network, and the sender's
 * rules then judge that backend. So one allowed backend is enough. No second judgement happens for a backend
 * outside the pod network, or on the paths on which kube-proxy replaces the source address: NodePorts,
 * external IPs and load balancers. All those backends must be allowed.
 *
 * A running connection that is judged twice needs no row for its ClusterIP, so it outlives its backend's
 * place in the Service (`running` in proto/policy/rows.ts).
 */
import { matcherOf } from './blocks.ts';
import type { Backend, ClusterIndex, Frontend } from './cluster-index.ts';
import { EVERYWHERE } from './network-policy.ts';
import type { NetworkPolicyRule } from './network-policy.ts';
import type { Protocol } from './objects.ts';
import { addressSet, allowsEverything, covers } from './rule-rows.ts';
import type { Row } from './rule-rows.ts';

/**
 * With more rows than this for ClusterIPs, those that are judged twice share one row for each rule and
 * protocol.
 */
const EXACT_ROWS_MAX = 64;

/** Addresses and a port that the sender may use, and the first rule that allows a backend behind them. */
interface Opening {
  readonly rule: NetworkPolicyRule;
  readonly protocol: Protocol;
  readonly port: number;
  readonly ips: readonly string[];
}

export class ServiceRows {
  readonly #index: ClusterIndex;
  /** By the content of a rule, because many namespaces have equal policies. */
  readonly #allowed = new Map<string, readonly Backend[]>();

  constructor(index: ClusterIndex) {
    this.#index = index;
  }

  /**
   * The rows for all egress rules of a pod. Those for ClusterIPs come first. `scope` identifies the list of
   * rules.
   */
  of(rules: readonly NetworkPolicyRule[], scope: string): Row[] {
    if (rules.some(allowsEverything)) return [];
    const inside: Opening[] = [];
    const leaving: Opening[] = [];
    const external: Opening[] = [];
    const nodePorts: Opening[] = [];
    for (const [{ service, protocol, port, nodePort, backends }, { rule, allowed }] of this.#reached(rules)) {
      if (backends.some((backend) => backend.isOutside && !allowed.has(backend))) continue;
      const opening = { rule, protocol, port, ips: service.clusterIps.map(({ ip }) => ip) };
      const isLeaving = this.#index.backends.leaving.has(service);
      (isLeaving ? leaving : inside).push(opening);
      if (allowed.size < backends.length) continue;
      if (service.externalIps.length > 0)
        external.push({ ...opening, ips: service.externalIps.map(({ ip }) => ip) });
      if (nodePort !== undefined) nodePorts.push({ ...opening, port: nodePort });
    }
    const exact = rowsOf(inside, [scope, 'inside'], true);
    const nodes = addressSet('nodes', () => ({
      members: this.#index.state.nodeIps.map((prefix) => ({ prefix })),
    }));
    const hairpins = exact.length > EXACT_ROWS_MAX ? rowsOf(inside, [scope, 'ranges'], false) : exact;
    return [
      ...hairpins.map((row) => ({ ...row, isHairpin: true })),
      ...rowsOf(leaving, [scope, 'leaving'], true),
      ...rowsOf(external, [scope, 'external'], true),
      ...rowsOf(nodePorts, [], true).map((row) => ({ ...row, set: nodes })),
    ];
  }

  /**
   * The row that keeps running connections. Its set has all addresses but the ClusterIPs with a backend
   * outside the pod network, because a deleted Service must stay in it.
   */
  running(): Row {
    const set = addressSet('running', () => ({
      members: [
        ...EVERYWHERE.map(({ cidr }) => ({ prefix: cidr })),
        ...[...this.#index.backends.leaving].flatMap(({ clusterIps }) =>
          clusterIps.map(({ ip }) => ({ prefix: ip, isException: true })),
        ),
      ],
    }));
    return { set, description: 'running connections to a ClusterIP, while their backend is allowed' };
  }

  /** The ports of Services that have an allowed backend. */
  #reached(
    rules: readonly NetworkPolicyRule[],
  ): Map<Frontend, { rule: NetworkPolicyRule; allowed: Set<Backend> }> {
    const reached = new Map<Frontend, { rule: NetworkPolicyRule; allowed: Set<Backend> }>();
    for (const rule of rules)
      for (const backend of this.#allowed.getOrInsertComputed(
        JSON.stringify([rule.pods, rule.blocks, rule.ports]),
        () => this.#allowedBy(rule),
      ))
        reached
          .getOrInsertComputed(backend.frontend, () => ({ rule, allowed: new Set() }))
          .allowed.add(backend);
    return reached;
  }

  #allowedBy({ pods, blocks, ports }: NetworkPolicyRule): Backend[] {
    const { all, ofPod } = this.#index.backends;
    const isInBlock = matcherOf(blocks);
    const isPort = (backend: Backend): boolean =>
      ports.length === 0 || ports.some((each) => covers(each, backend));
    const ofPods = pods.flatMap((peer) => this.#index.podsOf(peer)).flatMap((pod) => ofPod.get(pod) ?? []);
    const inBlocks = blocks.length > 0 ? all.filter((each) => isPort(each) && isInBlock(each.address)) : [];
    return [...ofPods.filter(isPort), ...inBlocks];
  }
}

/**
 * One row for each rule, protocol and port. Unless `isExact`, a row covers the range from the lowest to the
 * highest port.
 */
function rowsOf(openings: readonly Opening[], purpose: readonly string[], isExact: boolean): Row[] {
  const groups = Map.groupBy(
    openings.toSorted((a, b) => a.port - b.port),
    ({ rule, protocol, port }) => `${rule.description} ${protocol} ${isExact ? port : ''}`,
  );
  return [...groups]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([key, group]) => {
      const { rule, protocol, port } = group[0]!;
      return {
        set: addressSet([...purpose, key], () => ({
          members: [...new Set(group.flatMap(({ ips }) => ips))].map((prefix) => ({ prefix })),
        })),
        description: `${rule.description}, through a Service`,
        protocol,
        ports: [port, group.at(-1)!.port],
      };
    });
}
