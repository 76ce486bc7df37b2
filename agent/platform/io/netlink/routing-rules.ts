/** Lists the rules of policy routing, and adds and removes overlayd's own. ip-rule(8), rtnetlink(7). */
import { OverlaydError } from '../../base/errors.ts';
import { MAIN_TABLE, rtnetlink } from './rtnetlink.ts';

/** The priority of the kernel's rule for the main table, which contains overlayd's routes. */
const MAIN_PRIORITY = 32_766;
/** Marks overlayd's rules. linux/rtnetlink.h assigns this number to no routing protocol. */
const OWN_PROTOCOL = 79;

/** `from FROM to TO lookup main`. */
export interface MainRule {
  /** The source address. */
  readonly from: string;
  /** The destination prefix, in CIDR notation. */
  readonly to: string;
  readonly priority: number;
}

export interface PrecedingRule {
  readonly priority: number;
  /** Undefined for a rule that rejects packets or jumps to another rule. */
  readonly table: number | undefined;
  /** Undefined for a rule of another program. */
  readonly own: MainRule | undefined;
}

/**
 * The rules between the kernel's rules for the local and the main table, in order. Empty for a kernel without
 * policy routing.
 */
export function precedingRules(family: 4 | 6): PrecedingRule[] {
  return rtnetlink
    .rules()
    .filter((rule) => rule.family === family)
    .map(({ priority, table, from, to, protocol }) => {
      const isOwn = protocol === OWN_PROTOCOL && from !== undefined && to !== undefined;
      return { priority, table, own: isOwn ? { from, to, priority } : undefined };
    })
    .filter(({ priority, own }) => own !== undefined || (priority > 0 && priority < MAIN_PRIORITY));
}

/** Throws OverlaydError. */
export function addMainRule(rule: MainRule): void {
  check(rtnetlink.addRule({ ...rule, table: MAIN_TABLE, protocol: OWN_PROTOCOL }), 'add', rule);
}

/** Throws OverlaydError. */
export function removeMainRule(rule: MainRule): void {
  check(rtnetlink.removeRule({ ...rule, table: MAIN_TABLE, protocol: OWN_PROTOCOL }), 'remove', rule);
}

function check(error: string | undefined, verb: string, { from, to }: MainRule): void {
  if (error === undefined) return;
  throw new OverlaydError('OVL_HOST_LINK', `cannot ${verb} the routing rule from ${from} to ${to}: ${error}`);
}
