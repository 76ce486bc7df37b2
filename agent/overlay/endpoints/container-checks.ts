/**
 * Reports containers whose interface is down, or lacks its address or MAC. These settings are not repaired,
 * because a container with CAP_NET_ADMIN may change them on purpose, as DHCP clients, routers and failover
 * daemons do.
 */
import { parseMac } from '../../../proto/state/values/mac.ts';
import { limited } from '../../platform/base/findings/finding.ts';
import type { Finding } from '../../platform/base/findings/finding.ts';
import { RemoteInterfaces } from '../../platform/io/netlink/remote-interfaces.ts';
import { SocketSource, isHelperAbsent } from '../../platform/io/sockets/socket-source.ts';
import { findInterface } from './container-end.ts';
import { nameOf } from './endpoint.ts';
import type { Endpoint } from './endpoint.ts';
import type { Links } from './links.ts';

/** The user waits for the findings, so only the newest endpoints are examined on a large host. */
const EXAMINED_MAX = 256;

/**
 * Never rejects. A namespace that cannot be opened is skipped, because its container has usually just ended.
 */
export async function checkContainers(links: Pick<Links, 'listOpen'>): Promise<Finding[]> {
  const started = links.listOpen(
    ({ netns, workload }) => netns !== undefined && workload?.container !== undefined,
  );
  const sockets = new SocketSource();
  const findings: Finding[] = [];
  for (const { endpoint, network } of started.slice(-EXAMINED_MAX)) {
    try {
      const problem = await problemOf(endpoint, sockets);
      if (problem === undefined) continue;
      const restart =
        endpoint.runtime === 'docker' ? `run "docker restart ${nameOf(endpoint)}"` : 'restart the container';
      findings.push({
        check: 'interface-changed',
        severity: 'warn',
        what: `container "${nameOf(endpoint)}" is not reachable on network "${network.name}": ${problem}`,
        cure: `Undo that change in the container, or ${restart}.`,
      });
    } catch (error) {
      if (isHelperAbsent(error)) break;
    }
  }
  sockets.close();
  if (started.length <= EXAMINED_MAX) return limited(findings);
  const what = `the interfaces of only the newest ${EXAMINED_MAX} of ${started.length} containers were checked`;
  return [...limited(findings), { check: 'unchecked', severity: 'info', what }];
}

async function problemOf(endpoint: Endpoint, sockets: SocketSource): Promise<string | undefined> {
  const [netlink] = await sockets.open(endpoint.netns!, 'routes');
  const interfaces = new RemoteInterfaces(netlink, endpoint.netns!);
  try {
    const link = findInterface(interfaces, endpoint);
    if (link === undefined) return undefined;
    if (!link.isUp) return `its interface ${link.name} is down`;
    if (link.mac !== parseMac(endpoint.mac))
      return `its interface ${link.name} has lost the MAC ${endpoint.mac}`;
    const present = interfaces.addressesOf(link);
    const lost = endpoint.ips.find((ip) => !present.includes(ip));
    return lost && `its interface ${link.name} has lost the address ${lost}`;
  } finally {
    interfaces.close();
  }
}
