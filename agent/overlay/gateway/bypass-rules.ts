/**
 * Keeps this host's own traffic to its containers in the main routing table.
 *
 * The host sends to containers from one of its ordinary addresses, so that containers on other hosts can
 * reply. On a host with several uplinks, a rule such as `from ADDRESS lookup 8` would send those packets to
 * an uplink. Only where that happens, overlayd adds the rule `from ADDRESS to SUBNET lookup main` before it.
 * Rules that divert all traffic, such as a VPN's, are left to the doctor.
 */
import { addressOf, firstAddress, hostRoute } from '../../../proto/prefix.ts';
import { lookUpRoute } from '../../platform/io/netlink/route-lookup.ts';
import { addMainRule, precedingRules, removeMainRule } from '../../platform/io/netlink/routing-rules.ts';

/**
 * Adds and removes the bypass rules for these subnets. `link` is the host link's interface index. Returns the
 * subnets that have a rule now, each with true if it had none before. Throws OverlaydError.
 */
export function syncBypassRules(
  link: number | undefined,
  family: 4 | 6,
  subnets: readonly string[],
): Map<string, boolean> {
  const rules = precedingRules(family);
  const firstForeign = rules.find(({ own }) => own === undefined)?.priority;
  const sources = new Map<string, string>();
  for (const subnet of firstForeign === undefined ? [] : subnets) {
    const route = lookUpRoute({ to: addressIn(subnet) });
    if (route?.source !== undefined && route.device === link) sources.set(subnet, route.source);
  }
  const diverted = [...sources].filter(
    ([to, from]) => lookUpRoute({ to: addressIn(to), from })?.device !== link,
  );
  // Priority 0 belongs to the table of local addresses. A rule with the priority of an existing one comes
  // after it.
  const priority = (firstForeign ?? 1) - 1;
  const result = new Map<string, boolean>(diverted.map(([to]) => [to, true]));
  for (const { own } of rules) {
    if (own === undefined) continue;
    if (sources.get(own.to) !== own.from || diverted.some(([to]) => to === own.to)) removeMainRule(own);
    if (result.has(own.to) || sources.get(own.to) === own.from) result.set(own.to, false);
  }
  for (const [to, from] of diverted) addMainRule({ from, to, priority });
  return result;
}

/** An address that the route to the subnet covers. */
export function addressIn(subnet: string): string {
  const address = addressOf(subnet);
  return subnet === hostRoute(address) ? address : firstAddress(subnet);
}
