/**
 * Routing rules, ip-rule(8), that send new connections for some prefixes to the table of a source route
 * (source-route.ts) instead of the default route.
 *
 * Routes in the main table would also take the replies of the other interfaces, and Docker refuses an
 * interface whose address such a route contains. These rules match only while the kernel still has to choose
 * the source address. IPv4 looks such a connection up with the source 0.0.0.0, and IPv6 has a flag for it.
 */
import { lengthOf } from '../../../../proto/prefix.ts';
import { MAIN_TABLE } from './rtnetlink.ts';
import type { Rtnetlink } from './rtnetlink.ts';

export interface PrefixRules {
  /** The address of the interface. */
  readonly ip: string;
  readonly table: number;
  /** In canonical CIDR notation, and of the address's family. */
  readonly prefixes: readonly string[];
}

/** At this priority, the main table's routes other than the default route keep their traffic. */
const MAIN_PRIORITY = 32_600;
/** A prefix has this priority minus its length, so the longest one wins. */
const LAST_PRIORITY = MAIN_PRIORITY + 129;

/** Replaces the rules for the table in the address's family. Returns undefined, or the name of the error. */
export function setPrefixRules(kernel: Rtnetlink, { ip, table, prefixes }: PrefixRules): string | undefined {
  const family = ip.includes(':') ? 6 : 4;
  const source = family === 6 ? { from: ip, choosesSource: true } : { from: '0.0.0.0' };

  for (const to of prefixes) {
    const error =
      kernel.addRule({ priority: MAIN_PRIORITY, to, table: MAIN_TABLE, suppressedLength: 0 }) ??
      kernel.addRule({ priority: LAST_PRIORITY - lengthOf(to), ...source, to, table });
    if (error !== undefined) return error;
  }

  const rules = kernel.rules().filter((rule) => rule.family === family && rule.to !== undefined);
  const lookups = rules.filter(({ priority, to }) => priority === LAST_PRIORITY - lengthOf(to!));
  const outdated = lookups.filter((rule) => rule.table === table && !prefixes.includes(rule.to!));
  for (const { remove } of outdated) remove();

  const kept = lookups.filter((rule) => !outdated.includes(rule));
  for (const { priority, to, suppressedLength, remove } of rules) {
    const isOwn = priority === MAIN_PRIORITY && suppressedLength === 0;
    if (isOwn && !kept.some((rule) => rule.to === to)) remove();
  }
  return undefined;
}
