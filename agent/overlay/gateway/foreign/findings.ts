/**
 * Findings about firewall chains and routing rules of other programs that cut containers off. The kernel is
 * only asked how it would treat a packet; none is sent.
 */
import { firstAddress } from '../../../../proto/prefix.ts';
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { PROTOCOL_NUMBERS } from '../../../platform/base/ip-protocols.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { ipFamily, ipKind } from '../../../platform/config/address.ts';
import { HOST_LINK } from '../../../platform/config/defaults.ts';
import { FAR_AWAY, thisMachine } from '../../../platform/config/underlay.ts';
import { interfaceIndex } from '../../../platform/io/ifreq.ts';
import { listLinks } from '../../../platform/io/netlink/links.ts';
import { lookUpRoute } from '../../../platform/io/netlink/route-lookup.ts';
import type { FoundRoute } from '../../../platform/io/netlink/route-lookup.ts';
import { precedingRules } from '../../../platform/io/netlink/routing-rules.ts';
import type { PrecedingRule } from '../../../platform/io/netlink/routing-rules.ts';
import { addressIn } from '../bypass-rules.ts';
import { isForwarding } from '../kernel-settings.ts';
import type { Link } from '../plan.ts';
import { firewallName, forwardPortAdvice, forwardingAdvice, isStrict } from './advice.ts';
import type { ForwardedPort } from './advice.ts';
import { ForeignChains } from './chains.ts';
import type { Blocker } from './chains.ts';

/** At most this many published ports are traced through the chains. */
const PORTS_MAX = 256;
const NAMES_SHOWN = 8;

/**
 * Reports firewall chains and routing rules that block outbound access. `links` are the working links of one
 * address family, and `own` is the address that this host advertises. Throws OverlaydError.
 */
export function foreignFindings(links: readonly Link[], own: string): Finding[] {
  const [first] = links;
  if (first === undefined) return [];
  const { family } = first;
  const uplink = isForwarding(family) ? uplinkOf(family, own) : undefined;
  const rules = precedingRules(family).filter((rule) => rule.own === undefined);
  const routing =
    rules.length === 0 ? [] : links.flatMap((link) => routingFinding(link, own, uplink, rules) ?? []);
  const networks = links.filter(({ id }) => id !== '');
  const chains = new ForeignChains(family);
  return [
    ...limited(routing),
    ...(uplink === undefined ? [] : outboundFindings(chains, networks, uplink)),
    ...gatewayAddressFindings(chains, family),
  ];
}

/** Other firewalls treat the gateway address as they treat the host's own, which needs no remark. */
function gatewayAddressFindings(chains: ForeignChains, family: 4 | 6): Finding[] {
  const connection = { isReply: false, isDnat: true, originalPort: 0 };
  const blocker = chains.inputBlocker({
    family,
    from: HOST_LINK,
    protocol: PROTOCOL_NUMBERS.tcp,
    connection,
  });
  if (blocker === undefined || !isStrict(blocker)) return [];
  const what = `containers cannot reach this host at their IPv${family} gateway address: ${firewallName(blocker)} drops their packets`;
  return [{ check: 'host-link', severity: 'info', what, cure: "Let them use the host's own address." }];
}

/** Reports the published ports whose packets another program's firewall chain drops. Throws OverlaydError. */
export function blockedPortFindings(family: 4 | 6, ports: readonly ForwardedPort[], own: string): Finding[] {
  const from = ports.length > 0 && isForwarding(family) ? uplinkOf(family, own) : undefined;
  if (from === undefined) return [];
  const chains = new ForeignChains(family);
  const address = thisMachine
    .addresses()
    .find(
      ({ ip, interfaceName }) =>
        interfaceName === from && ipFamily(ip) === family && ipKind(ip) !== 'linkLocal',
    );
  const blocked = ports.slice(0, PORTS_MAX).flatMap((each) => {
    const blocker = chains.blocker({
      family,
      from,
      to: HOST_LINK,
      protocol: PROTOCOL_NUMBERS[each.protocol],
      destination: each.ip,
      destinationPort: each.port,
      connection: { isReply: false, isDnat: true, originalPort: each.hostPort },
    });
    if (blocker === undefined) return [];
    if (!isStrict(blocker)) return { name: each.name, blocker, fix: forwardingAdvice(blocker) };
    // Without such an address, the uplink has no clients of this family.
    return address ? { name: each.name, blocker, fix: forwardPortAdvice(blocker, address.ip, each) } : [];
  });
  return byFix(
    'published-ports',
    blocked,
    (names) => `IPv${family} clients on ${from} cannot reach the published ports ${names}`,
  );
}

function outboundFindings(chains: ForeignChains, links: readonly Link[], uplink: string): Finding[] {
  const connection = { isReply: false, isDnat: false };
  const blocked = links.flatMap(({ family, subnet }) => {
    const source = firstAddress(subnet);
    const to = nameOf(outboundRoute(source)?.device) ?? uplink;
    const probe = { family, from: HOST_LINK, to, protocol: PROTOCOL_NUMBERS.tcp, source, connection };
    const blocker = chains.blocker(probe);
    return blocker === undefined ? [] : { name: subnet, blocker, fix: forwardingAdvice(blocker) };
  });
  return byFix('host-link', blocked, (names) => `containers in ${names} have no outbound access`);
}

/** Makes one finding of the subnets or ports that have the same fix. */
function byFix(
  check: Finding['check'],
  blocked: readonly { readonly name: string; readonly blocker: Blocker; readonly fix: string }[],
  effect: (names: string) => string,
): Finding[] {
  const groups = new Map<string, { blocker: Blocker; names: Set<string> }>();
  for (const { name, blocker, fix } of blocked)
    groups.getOrInsertComputed(fix, () => ({ blocker, names: new Set<string>() })).names.add(name);
  return limited(
    Array.from(groups, ([cure, { blocker, names }]) => ({
      check,
      severity: 'warn',
      what: `${effect(listed([...names], NAMES_SHOWN))}: ${firewallName(blocker)} drops their packets`,
      cure,
    })),
  );
}

/**
 * `rules` are the routing rules that precede the main table. `uplink` is undefined if IP forwarding is off.
 */
function routingFinding(
  { family, subnet }: Link,
  own: string,
  uplink: string | undefined,
  rules: readonly PrecedingRule[],
): Finding | undefined {
  const container = addressIn(subnet);
  const ip = family === 4 ? 'ip' : 'ip -6';
  const finding = (effect: string, route: FoundRoute | undefined, side: 'to' | 'from'): Finding => {
    const priorities = rules.flatMap(({ table, priority }) => (table === route?.table ? priority : []));
    const rule = priorities.length === 0 ? 'a routing rule' : `routing rule ${priorities.join(' or ')}`;
    const action =
      route === undefined ? 'rejects' : `sends to ${nameOf(route.device)} (table ${route.table})`;
    const priority = Math.max(1, rules[0]!.priority - 1);
    return {
      check: 'host-link',
      severity: 'warn',
      what: `${effect}: ${rule} ("${ip} rule") ${action} the packets ${side} ${subnet}`,
      cure: `${ip} rule add ${side} ${subnet} lookup main priority ${priority}`,
    };
  };
  const link = interfaceIndex(HOST_LINK);
  const via = uplink === undefined ? undefined : interfaceIndex(uplink);
  if (via !== undefined) {
    // The lookup for a forwarded packet also fails if the reverse path filter refuses the imagined sender.
    const inbound =
      lookUpRoute({ to: container, from: FAR_AWAY[family], via }) ?? lookUpRoute({ to: container });
    if (inbound?.device !== link)
      return finding('outbound access and published ports do not work', inbound, 'to');
  }
  const fromHost = lookUpRoute({
    to: container,
    ...(ipFamily(own) === family && isLocal(own) && { from: own }),
  });
  if (fromHost?.device !== link)
    return finding('this host cannot reach its containers or their published ports', fromHost, 'to');
  const isCutOff =
    via !== undefined &&
    lookUpRoute({ to: FAR_AWAY[family] }) !== undefined &&
    outboundRoute(container) === undefined;
  return isCutOff ? finding('containers have no outbound access', undefined, 'from') : undefined;
}

function outboundRoute(container: string): FoundRoute | undefined {
  const via = interfaceIndex(HOST_LINK);
  return via === undefined
    ? undefined
    : lookUpRoute({ to: FAR_AWAY[ipFamily(container)], from: container, via });
}

/** The interface of the default route; without one, the interface with this host's address. */
function uplinkOf(family: 4 | 6, own: string): string | undefined {
  const device = lookUpRoute({ to: FAR_AWAY[family] })?.device;
  return nameOf(device) ?? thisMachine.addresses().find(({ ip }) => ip === own)?.interfaceName;
}

function isLocal(address: string): boolean {
  return thisMachine.addresses().some(({ ip }) => ip === address);
}

function nameOf(device: number | undefined): string | undefined {
  return device === undefined ? undefined : listLinks().find(({ index }) => index === device)?.name;
}
