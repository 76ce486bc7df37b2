/**
 * What a network and a container runtime declare about network policy. compile.ts turns both into the rows of
 * rows.ts.
 */
import type { POLICY_MODES } from '../networks/options.ts';
import type { PortPolicy } from './rows.ts';
import type { PolicyText } from './rules.ts';

/**
 * - `off`: rules are ignored.
 * - `audit`: traffic is judged as with `deny` and logged, but everything passes.
 * - `labels`: a container without `allow` accepts everything.
 * - `deny`: a container without `allow` accepts nothing.
 */
export type PolicyMode = (typeof POLICY_MODES)[number];

/** The names by which rules refer to a container. They match in any case of letters. */
export interface PolicyNames {
  readonly container?: string | undefined;
  /** The Compose service. */
  readonly compose?: string | undefined;
  /** The Compose project. Rules name it only before a service, as in `shop/api`, or before a star. */
  readonly project?: string | undefined;
  /** The value of `overlayd.service`. */
  readonly service?: string | undefined;
  readonly groups?: readonly string[] | undefined;
  /**
   * The keys of a Kubernetes pod, such as its UID. They match exactly, and only in the sets of another
   * compiler.
   */
  readonly pod?: readonly string[] | undefined;
}

/** Rows that another compiler has made, such as the one for Kubernetes. */
export interface CompiledRules extends Pick<PortPolicy, 'ingress' | 'egress' | 'running'> {
  /** The text that `explain` and the flow log show for a rule. The index is the rule's `id`. */
  readonly descriptions: readonly string[];
  /** For each closed direction, the text that explains why a connection which no rule matches is denied. */
  readonly isolatedBy?: { readonly in?: string | undefined; readonly out?: string | undefined } | undefined;
}

/**
 * What a runtime has declared for one endpoint. It is stored in every mode, so that a change of the mode
 * needs no runtime. A list that does not parse closes the port.
 */
export interface EndpointPolicy extends PolicyText {
  readonly names: Omit<PolicyNames, 'groups'>;
  /**
   * The rules are not known, so the port is closed. The text says why, for example "Docker has not reported
   * its labels".
   */
  readonly pending?: string | undefined;
  /** The rules are pending only until the runtime has answered. */
  readonly isExpected?: boolean | undefined;
  /** `allowOut` is a label of the container's image. Such a list must not widen a stored one. */
  readonly isEgressOfImage?: boolean | undefined;
  /** Replaces `allow` and `allowOut`, and applies as it is in every mode but `off`. */
  readonly compiled?: CompiledRules | undefined;
}

/** Stored rules do not apply to a Kubernetes pod. */
export function isPod({ compiled, names }: EndpointPolicy): boolean {
  return compiled !== undefined || names.pod !== undefined;
}

/** The key of the set of this host's own addresses, for `CompiledRules`. */
export const THIS_HOST = 'overlayd this-host';

/** Whether a container has a list of rules of its own. Groups alone protect nothing. */
export function hasRules(policy: Pick<EndpointPolicy, 'allow' | 'allowOut'> | undefined): boolean {
  return (policy?.allow ?? policy?.allowOut) !== undefined;
}
