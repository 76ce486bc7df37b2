/**
 * Findings about firewall chains and routing rules of other programs that cut containers off. The kernel is
 * only asked how it would treat a packet; none is sent.
 */
import { firstAddress } from '../../../../proto/prefix.ts';
import { limited } from '../../../platform/base/finding.ts';
import type { Finding } from '../../../platform/base/finding.ts';
import { PROTOCOL_NUMBERS } from '../../../platform/base/ip-protocols.ts';
import { ipFamily } from '../../../platform/config/address.ts';
import { HOST_LINK } from '../../../platform/config/defaults.ts';
import { FAR_AWAY, thisMachine } from '../../../platform/config/underlay.ts';
import { interfaceIndex } from '../../../platform/io/ifreq.ts';
import { listLinks } from '../../../platform/io/links.ts';
import { lookUpRoute } from '../../../platform/io/route-lookup.ts';
import type { FoundRoute } from '../../../platform/io/route-lookup.ts';
import { precedingRules } from '../../../platform/io/routing-rules.ts';
import type { PrecedingRule } from '../../../platform/io/routing-rules.ts';
import { addressIn } from '../bypass-rules.ts';
import { isForwarding } from '../kernel-settings.ts';
import type { Link } from '../plan.ts';
import { ForeignChains } from './chains.ts';
import type { Blocker } from './chains.ts';

/** At most this many published ports are traced through the chains. */
const PORTS_MAX = 256;
const NAMES_SHOWN = 8;

export interface ForwardedPort {
  /** Such as `8080/tcp`. */
  readonly name: string;
  readonly protocol: keyof typeof PROTOCOL_NUMBERS;
  /** The destination that the filter chains see. */
  readonly ip: string;
  readonly port: number;
}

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
  return [...limited(routing), ...(uplink === undefined ? [] : outboundFindings(family, networks, uplink))];
}

/** Reports the published ports whose packets another program's firewall chain drops. Throws OverlaydError. */
export function blockedPortFindings(family: 4 | 6, ports: readonly ForwardedPort[], own: string): Finding[] {
  const from = ports.length > 0 && isForwarding(family) ? uplinkOf(family, own) : undefined;
  if (from === undefined) return [];
  const chains = new ForeignChains(family);
  const connection = { isReply: false, isDnat: true };
  const blocked = ports.slice(0, PORTS_MAX).map(({ name, protocol, ip, port }) => {
    const probe = {
      family,
      from,
      to: HOST_LINK,
      protocol: PROTOCOL_NUMBERS[protocol],
      destination: ip,
      destinationPort: port,
      connection,
    };
    return { name, blocker: chains.blocker(probe) };
  });
  return byBlocker(blocked).map(({ names, chain, fix }) => ({
    check: 'published-ports',
    severity: 'warn',
    what: `IPv${family} clients on ${from} cannot reach the published ports ${names}: ${chain} drops their packets`,
    cure: fix,
  }));
}

function outboundFindings(family: 4 | 6, links: readonly Link[], uplink: string): Finding[] {
  const chains = new ForeignChains(family);
  const connection = { isReply: false, isDnat: false };
  const blocked = links.map(({ subnet }) => {
    const source = firstAddress(subnet);
    const to = nameOf(outboundRoute(source)?.device) ?? uplink;
    const probe = { family, from: HOST_LINK, to, protocol: PROTOCOL_NUMBERS.tcp, source, connection };
    return { name: subnet, blocker: chains.blocker(probe) };
  });
  return byBlocker(blocked).map(({ names, chain, fix }) => ({
    check: 'host-link',
    severity: 'warn',
    what: `containers in ${names} have no outbound access: ${chain} drops their packets`,
    cure: fix,
  }));
}

function byBlocker(
  all: readonly { readonly name: string; readonly blocker: Blocker | undefined }[],
): (Blocker & { readonly names: string })[] {
  const blockers = new Map(
    all.flatMap(({ blocker }) => (blocker === undefined ? [] : [[blocker.chain, blocker]])),
  );
  return Array.from(blockers.values(), (blocker) => {
    const names = [
      ...new Set(all.flatMap((each) => (each.blocker?.chain === blocker.chain ? each.name : []))),
    ];
    const more = names.length > NAMES_SHOWN ? ' and more' : '';
    return { ...blocker, names: `${names.slice(0, NAMES_SHOWN).join(', ')}${more}` };
  });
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
