/** Lists the rules of policy routing, and adds and removes overlayd's own. ip-rule(8), rtnetlink(7). */
import { bytesToIp } from '../../../proto/address.ts';
import { OverlaydError } from '../base/errors.ts';
import { AF_INET, AF_INET6 } from './libc.ts';
import {
  NETLINK_ROUTE,
  NLM_F_ACK,
  NLM_F_CREATE,
  NLM_F_DUMP,
  NLM_F_EXCL,
  askNetlink,
  attributeMap,
  attributeOf,
  hostU32,
  netlinkRequestOf,
  queryNetlink,
  u32Bytes,
} from './netlink.ts';
import { addressFamily, ipBytes } from './sockaddr.ts';

const [RTM_NEWRULE, RTM_DELRULE, RTM_GETRULE] = [32, 33, 34];
const [FRA_DST, FRA_SRC, FRA_PRIORITY, FRA_TABLE, FRA_PROTOCOL] = [1, 2, 6, 15, 21];
const FR_ACT_TO_TBL = 1;
const RT_TABLE_MAIN = 254;
/** The priority of the kernel's rule for the main table, which contains overlayd's routes. */
const MAIN_PRIORITY = 32_766;
/** Marks overlayd's rules. linux/rtnetlink.h assigns this number to no routing protocol. */
const OWN_PROTOCOL = 79;
/** The size of struct fib_rule_hdr. */
const HEAD_SIZE = 12;

/** `from FROM to TO lookup main`. */
export interface MainRule {
  /** An address. */
  readonly from: string;
  /** CIDR. */
  readonly to: string;
  readonly priority: number;
}

export interface RoutingRule {
  readonly priority: number;
  /** Undefined for a rule that rejects packets or jumps to another rule. */
  readonly table: number | undefined;
  /** Undefined for a rule of another program. */
  readonly own: MainRule | undefined;
}

/** The rules between the kernel's rules for the local and the main table, in order. Empty for a kernel without policy routing. */
export function precedingRules(family: 4 | 6): RoutingRule[] {
  const head = new Uint8Array(HEAD_SIZE).fill(family === 4 ? AF_INET : AF_INET6, 0, 1);
  const response = queryNetlink(NETLINK_ROUTE, netlinkRequestOf(RTM_GETRULE, NLM_F_DUMP, [head]));
  if (typeof response === 'string') return [];
  return response
    .map(ruleOf)
    .filter(({ priority, own }) => own !== undefined || (priority > 0 && priority < MAIN_PRIORITY));
}

/** Throws OverlaydError. */
export function addMainRule(rule: MainRule): void {
  change(RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, rule, 'add', 'EEXIST');
}

/** Throws OverlaydError. */
export function removeMainRule(rule: MainRule): void {
  change(RTM_DELRULE, 0, rule, 'remove', 'ENOENT');
}

function ruleOf(body: Uint8Array): RoutingRule {
  const attributes = attributeMap(body.subarray(HEAD_SIZE));
  const priority = hostU32(attributes.get(FRA_PRIORITY)) ?? 0;
  const table = body[7] === FR_ACT_TO_TBL ? hostU32(attributes.get(FRA_TABLE)) : undefined;
  const [from, to] = [FRA_SRC, FRA_DST].map((type) => bytesToIp(attributes.get(type) ?? new Uint8Array()));
  const isOwn = attributes.get(FRA_PROTOCOL)?.[0] === OWN_PROTOCOL && from !== undefined && to !== undefined;
  return { priority, table, own: isOwn ? { from, to: `${to}/${body[1]}`, priority } : undefined };
}

function change(
  type: number,
  flags: number,
  { from, to, priority }: MainRule,
  verb: string,
  harmless: string,
): void {
  const [subnet = '', length] = to.split('/');
  const family = addressFamily(from);
  const bytesOf = (ip: string): Uint8Array => ipBytes(ip).subarray(family === AF_INET ? 12 : 0);
  const bits = bytesOf(from).length * 8;
  const parts = [
    Uint8Array.of(family, Number(length), bits, 0, RT_TABLE_MAIN, 0, 0, FR_ACT_TO_TBL, 0, 0, 0, 0),
    attributeOf(FRA_SRC, bytesOf(from)),
    attributeOf(FRA_DST, bytesOf(subnet)),
    attributeOf(FRA_PRIORITY, u32Bytes(priority)),
    attributeOf(FRA_PROTOCOL, Uint8Array.of(OWN_PROTOCOL)),
  ];
  const error = askNetlink(netlinkRequestOf(type, NLM_F_ACK | flags, parts));
  if (error === undefined || error === harmless) return;
  throw new OverlaydError('OVL_HOST_LINK', `cannot ${verb} the routing rule from ${from} to ${to}: ${error}`);
}
