/**
 * Compiles NetworkPolicy for the pods of one node, as a pure function. docs/reference/kubernetes-policy.md
 * has the semantics.
 *
 * The result does not depend on the order of the objects, so a new list from the API server changes no rule
 * and no set.
 */
import { THIS_HOST } from '../../../../proto/policy/declared.ts';
import type { CompiledRules } from '../../../../proto/policy/declared.ts';
import { PORT_RULES_MAX } from '../../../../proto/policy/rows.ts';
import type { Direction, PolicyRule } from '../../../../proto/policy/rows.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { ClusterIndex } from './cluster-index.ts';
import type { ClusterState } from './cluster-index.ts';
import { nameOf } from './network-policy.ts';
import type { NetworkPolicyRule } from './network-policy.ts';
import type { Pod } from './objects.ts';
import { egressRows, ingressRows, namedEgressRows } from './rule-rows.ts';
import type { Row, SetContent } from './rule-rows.ts';
import { ServiceRows } from './service-rows.ts';

/** The most rows that the policies of one pod may need, in both directions together. */
export const POD_ROWS_MAX = 256;
/**
 * The rows for named egress ports and for Services get the rest of a port's rows, except the one for the
 * pod's node. Their number depends on objects of other namespaces, so too many of them must not close the
 * pod.
 */
export const DERIVED_ROWS_MAX = PORT_RULES_MAX - POD_ROWS_MAX - 1;

/** The flow log takes texts of 1,024 characters, and the name of a policy may have 317. */
export const NAMES_SHOWN = 2;
const NODE_DESCRIPTION = "NetworkPolicy always allows the pod's own node";

export type PodResult =
  /** `omittedRows` rows beyond DERIVED_ROWS_MAX did not fit, so the pod cannot reach those ports. */
  | { readonly rules: CompiledRules; readonly omittedRows: number }
  /** The policies need more than POD_ROWS_MAX rows. */
  | { readonly neededRows: number; readonly policies: readonly string[] };

export interface Compilation {
  /** By the pod's ID. A pod is missing if the state lacks the pod or its namespace. */
  readonly pods: ReadonlyMap<string, PodResult>;
  /** All sets that the rules name, except THIS_HOST. */
  readonly sets: ReadonlyMap<string, SetContent>;
}

export function compile(state: ClusterState, podIds: ReadonlySet<string>): Compilation {
  const compiler = new Compiler(state);
  const namespaces = new Set(state.namespaces.map(({ name }) => name));
  const local = state.pods.filter(({ id, namespace }) => podIds.has(id) && namespaces.has(namespace));
  return { pods: new Map(local.map((pod) => [pod.id, compiler.resultOf(pod)])), sets: compiler.sets };
}

class Compiler {
  readonly sets = new Map<string, SetContent>();
  readonly #index: ClusterIndex;
  readonly #services: ServiceRows;
  /** Pods with the same egress policies share their rows. */
  readonly #egress = new Map<string, { readonly own: readonly Row[]; readonly derived: readonly Row[] }>();
  /** By the content of a rule. */
  readonly #named = new Map<string, readonly Row[]>();

  constructor(state: ClusterState) {
    this.#index = new ClusterIndex(state);
    this.#services = new ServiceRows(this.#index);
  }

  resultOf(pod: Pod): PodResult {
    const policies = this.#index.policiesOf(pod);
    const isolating = (direction: Direction): string[] =>
      policies.filter(({ rules }) => rules[direction] !== undefined).map(nameOf);
    const [inNames, outNames] = [isolating('in'), isolating('out')];

    const ingress = distinct(
      policies.flatMap(({ rules }) => rules.in ?? []).flatMap((rule) => ingressRows(this.#index, rule, pod)),
    );
    const scope = outNames.join(' ');
    const { own, derived } = this.#egress.getOrInsertComputed(scope, () => {
      const rules = policies.flatMap((policy) => policy.rules.out ?? []);
      return {
        own: distinct(rules.flatMap((rule) => egressRows(this.#index, rule))),
        derived: [
          ...distinct(rules.flatMap((rule) => this.#namedRows(rule))),
          ...this.#services.of(rules, scope),
        ],
      };
    });
    const neededRows = ingress.length + own.length;
    if (neededRows > POD_ROWS_MAX) return { neededRows, policies: policies.map(nameOf) };

    const ids = new Map<string, number>();
    const idOf = (description: string): number => ids.getOrInsertComputed(description, () => ids.size);
    const ruleOf = ({ set, description, ...ports }: Row): PolicyRule => {
      this.sets.getOrInsertComputed(set.key, set.content);
      return { id: idOf(description), peer: { set: set.key }, ...ports };
    };
    const rules: CompiledRules = {
      ingress:
        inNames.length === 0
          ? 'open'
          : [...ingress.map(ruleOf), { id: idOf(NODE_DESCRIPTION), peer: { set: THIS_HOST } }],
      egress: outNames.length === 0 ? 'open' : [...own, ...derived.slice(0, DERIVED_ROWS_MAX)].map(ruleOf),
      ...(own.length + derived.length > 0 && { running: ruleOf(this.#services.running()) }),
      descriptions: [...ids.keys()],
      isolatedBy: {
        ...(inNames.length > 0 && {
          in: `the pod is isolated by NetworkPolicy ${listed(inNames, NAMES_SHOWN)}`,
        }),
        ...(outNames.length > 0 && {
          out: `the pod is isolated by NetworkPolicy ${listed(outNames, NAMES_SHOWN)}`,
        }),
      },
    };
    return { rules, omittedRows: Math.max(0, derived.length - DERIVED_ROWS_MAX) };
  }

  #namedRows(rule: NetworkPolicyRule): Row[] {
    const { description, ...content } = rule;
    const rows = this.#named.getOrInsertComputed(JSON.stringify(content), () =>
      namedEgressRows(this.#index, rule),
    );
    return rows.map((row) => ({ ...row, description }));
  }
}

/** Of equal rows, only the first can ever match. */
function distinct(rows: readonly Row[]): Row[] {
  const groups = Map.groupBy(rows, ({ set, protocol, ports }) => JSON.stringify([set.key, protocol, ports]));
  return Array.from(groups.values(), ([first]) => first!);
}
