/**
 * Reports the IPv6 routes that this host has learnt from a container's router advertisements, on an interface
 * on which the operator has not asked for that (io/tap/tap-isolation.ts).
 *
 * One advertisement that arrives while the reverse path filter (local/tap-filter.ts) is missing is enough.
 * Its route lets all later packets pass the filter, so the container can renew the route for ever.
 */
import { cidrContains, lengthOf } from '../../../../proto/prefix.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { readLinkAt } from '../../../platform/io/netlink/links.ts';
import { RTPROT, SCOPE, rtnetlink } from '../../../platform/io/netlink/rtnetlink.ts';
import type { Address, Entry, ListedRoute } from '../../../platform/io/netlink/rtnetlink.ts';
import {
  ISOLATED_GROUP,
  acceptsAdvertisementsOnPurpose,
  isAutomaticAddress,
} from '../../../platform/io/tap/tap-isolation.ts';

/** A container can advertise any number of prefixes. The next run of the doctor names the remaining ones. */
const PREFIXES_PER_FIX = 8;

/** Throws OverlaydError. */
export function checkLearntRoutes(): Finding[] {
  const addresses = Map.groupBy(
    rtnetlink.addresses().filter(({ family }) => family === 6),
    ({ device }) => device,
  );
  const routes = Map.groupBy(
    rtnetlink.routes().filter(({ family }) => family === 6),
    ({ device }) => device,
  );

  return [...routes].flatMap(([device, candidates]) => {
    if (device === undefined) return [];

    const own = addresses.get(device) ?? [];
    // overlayd generates no link-local address, so the operator has turned IPv6 autoconfiguration on.
    if (own.some(({ scope }) => scope === SCOPE.link)) return [];

    const learnt = candidates.filter((route) => isLearnt(route, own));
    const link = learnt.length === 0 ? undefined : readLinkAt(device);
    if (link?.group !== ISOLATED_GROUP || acceptsAdvertisementsOnPurpose(link)) return [];
    return findingFor(link.name, learnt, own.some(isAutomaticAddress));
  });
}

/** The route to an advertised prefix has the same origin as that to the subnet of a configured address. */
function isLearnt({ protocol, to }: ListedRoute, addresses: readonly (Address & Entry)[]): boolean {
  if (protocol !== RTPROT.kernel) return protocol === RTPROT.ra;

  const configured = addresses.filter((address) => !isAutomaticAddress(address));
  return !configured.some(({ ip, prefixLength }) => prefixLength === lengthOf(to) && cidrContains(to, ip));
}

function findingFor(name: string, routes: readonly ListedRoute[], hasLearntAddress: boolean): Finding {
  const described = routes.map(({ to, via }) => (via === undefined ? to : `${to} via ${via}`));
  const prefixes = routes.filter(({ protocol }) => protocol === RTPROT.kernel).slice(0, PREFIXES_PER_FIX);
  const commands = [
    // This comes first, because the next advertisement could otherwise restore what was removed.
    `sysctl -w net/ipv6/conf/${name}/accept_ra=0`,
    `ip -6 route flush dev ${name} proto ra`,
    ...prefixes.map(({ to }) => `ip -6 route flush exact ${to} dev ${name} proto kernel`),
    ...(hasLearntAddress ? [`ip -6 address flush dev ${name} dynamic`] : []),
  ];

  return {
    check: 'tap-route',
    severity: 'warn',
    what: `this host has learnt IPv6 routes from a container on ${name}, which can therefore receive the host's traffic and reach its programs: ${listed(described)}`,
    cure: `Run ${commands.map((command) => `"${command}"`).join(', then ')}.`,
  };
}
