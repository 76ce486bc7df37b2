/**
 * Reports that this host's own firewall closes its gossip, data or fast path port to the other hosts.
 *
 * The packets of each known host are traced with its address and interface. Without such a host the source is
 * unknown, so a rule for some sources counts as open. The advice is limited to one source wherever the
 * firewall already tells sources or interfaces apart, and in a cluster that any machine could join.
 */
import { isStandIn } from '../../../../proto/stand-in.ts';
import type { Member } from '../../../../proto/swim/interface.ts';
import { decodeMeta } from '../../../../proto/swim/meta.ts';
import { CAUSE } from '../../../platform/base/findings/causes.ts';
import { limited } from '../../../platform/base/findings/finding.ts';
import type { Finding } from '../../../platform/base/findings/finding.ts';
import { PROTOCOL_NUMBERS } from '../../../platform/base/ip-protocols.ts';
import { listed } from '../../../platform/base/findings/limits.ts';
import { setting } from '../../../platform/base/setting.ts';
import { ipFamily, ipKind } from '../../../platform/config/address.ts';
import { isBehindRouter } from '../../../platform/config/advertise.ts';
import { HOST_LINK } from '../../../platform/config/defaults.ts';
import type { RunConfig } from '../../../platform/config/run-config.ts';
import { FAR_AWAY, thisMachine } from '../../../platform/config/underlay.ts';
import { listLinks } from '../../../platform/io/netlink/links.ts';
import { lookUpRoute } from '../../../platform/io/netlink/route-lookup.ts';
import { firewallName, openingAdvice } from './advice.ts';
import type { Port } from './advice.ts';
import { ForeignChains } from './chains.ts';
import type { Blocker } from './chains.ts';

export interface OwnPortsFacts {
  readonly config: Pick<
    RunConfig,
    'advertiseAddr' | 'dataPathAddr' | 'publicAddr' | 'gossipPort' | 'dataPort' | 'fastPathPort'
  >;
  readonly usesFastPathPort: boolean;
  readonly members: readonly Pick<Member, 'name' | 'addr' | 'meta' | 'state'>[];
  /** The address from which the packets of a host with this announced address arrive. */
  readonly toLocal: (ip: string) => string;
  /** Any machine that reaches the gossip port can join. */
  readonly isOpen: boolean;
  /** A token that leads to this host is valid. */
  readonly isInviting: boolean;
}

/** The packets that one sender addresses to one address of this host. */
interface Path {
  /** Undefined for a host that has yet to join. */
  readonly name?: string;
  readonly source: string | undefined;
  readonly destination: string;
  readonly from: string;
  readonly ports: readonly OwnPort[];
}

interface OwnPort extends Port {
  readonly use: 'gossip' | 'data' | 'fast path';
}

/** The paths that one fix opens. `path` is the first, and `names` are their hosts. */
interface Closure {
  readonly path: Path;
  readonly closed: readonly OwnPort[];
  readonly blocker: Blocker;
  readonly names: string[];
}

/** At most this many hosts are traced, first those that are not alive. */
const MEMBERS_MAX = 64;
/** The ports of packaging/firewall/ufw. */
const PROFILE_PORTS = '7946,7946,4789,4799';

/** Throws OverlaydError. */
export function ownPortFindings(facts: OwnPortsFacts): Finding[] {
  // Such a host opens all its connections itself.
  if (isBehindRouter(facts.config)) return [];
  const chains = { 4: new ForeignChains(4), 6: new ForeignChains(6) };
  const blockerOf = ({ from, source, destination }: Path, { protocol, port }: Port): Blocker | undefined => {
    const family = ipFamily(destination);
    return chains[family].inputBlocker({
      family,
      from,
      protocol: PROTOCOL_NUMBERS[protocol],
      ...(source !== undefined && { source }),
      destination,
      destinationPort: port,
      connection: { isReply: false, isDnat: false },
    });
  };
  const others = usableInterfaces();
  const groups = new Map<string, Closure>();
  for (const path of pathsOf(facts)) {
    const closed = path.ports.filter((port) => blockerOf(path, port) !== undefined);
    const blocker = closed[0] && blockerOf(path, closed[0]);
    if (blocker === undefined) continue;
    const closedWith = (change: Partial<Path>): number =>
      path.ports.filter((port) => blockerOf({ ...path, ...change }, port) !== undefined).length;
    const other = others.find((from) => from !== path.from && closedWith({ from, source: undefined }) === 0);
    const isSelective =
      facts.isOpen ||
      other !== undefined ||
      [undefined, FAR_AWAY[blocker.family]].some((source) => closedWith({ source }) !== closed.length);
    // A host behind a router has no fixed address.
    const placeholder = path.name === undefined ? 'ADDRESS' : undefined;
    const source = isSelective ? (path.source ?? placeholder) : undefined;
    const fitsProfile = path.ports.map(({ port }) => port).join() === PROFILE_PORTS;
    const fix = [
      openingAdvice(blocker, { from: path.from, source, ports: closed, fitsProfile }),
      ...(path.name === undefined ? remarksWithoutPeers(source !== undefined, other) : []),
    ].join(' ');
    const group = groups.getOrInsertComputed(fix, () => ({ path, closed, blocker, names: [] }));
    if (path.name !== undefined) group.names.push(path.name);
  }
  return limited(Array.from(groups, ([cure, group]) => ({ ...findingOf(group, facts.isInviting), cure })));
}

function findingOf({ path, closed, blocker, names }: Closure, isInviting: boolean): Finding {
  const closes = (use: OwnPort['use']): boolean => closed.some((each) => each.use === use);
  const ports = closed.map(({ protocol, port }) => `${protocol.toUpperCase()} ${port}`).join(', ');
  const lead = `${firewallName(blocker)} closes overlayd's ports on ${path.from} (${ports})`;
  const check = 'firewall';
  if (names.length === 0) {
    const effect = closed.some(({ protocol }) => protocol === 'tcp')
      ? 'no other host can join through this one'
      : 'hosts that join will not reach them';
    const severity = isInviting && closed.some(isUsedAcrossRouters) ? 'warn' : 'info';
    return { check, severity, what: `${lead}, so ${effect}` };
  }
  const what = `${lead} to ${listed(names)}`;
  if (!closes('gossip') && !closes('data'))
    return { check, severity: 'info', what: `${what}, so traffic takes the slower path through the daemon` };
  return {
    check,
    severity: 'warn',
    what: `${what}, so only replies reach this host: traffic can be late, slow or lost`,
    id: closes('gossip') ? CAUSE.gossipFirewall : CAUSE.anyFirewall,
  };
}

function remarksWithoutPeers(hasPlaceholder: boolean, other: string | undefined): string[] {
  return [
    ...(hasPlaceholder ? ['ADDRESS is the address or subnet of the other hosts.'] : []),
    ...(other === undefined
      ? []
      : [`Or use ${other}, where the ports are open: set ${setting('advertise-addr', other)}.`]),
    'A host that stays alone, or is behind a home router, needs no open port.',
  ];
}

const isUsedAcrossRouters = ({ use, protocol }: OwnPort): boolean => use === 'data' || protocol === 'tcp';

function pathsOf({ config, usesFastPathPort, members, toLocal }: OwnPortsFacts): Path[] {
  const gossip = (['tcp', 'udp'] as const).map((protocol): OwnPort => ({
    use: 'gossip',
    protocol,
    port: config.gossipPort,
  }));
  const data: OwnPort[] = [{ use: 'data', protocol: 'udp', port: config.dataPort }];
  if (usesFastPathPort) data.push({ use: 'fast path', protocol: 'udp', port: config.fastPathPort });
  const [links, addresses] = [listLinks(), thisMachine.addresses()];
  const pathTo = (destination: string, source: string | undefined, ports: OwnPort[]): Path[] => {
    const device = source === undefined ? undefined : lookUpRoute({ to: source })?.device;
    const from =
      links.find(({ index }) => index === device)?.name ??
      // An address can have a label such as "br0:1".
      addresses.find(({ ip }) => ip === destination)?.interfaceName.split(':')[0];
    return from === undefined ? [] : [{ source, destination, from, ports }];
  };
  const pathsFrom = (gossipIp?: string, dataIp = gossipIp): Path[] =>
    config.advertiseAddr === config.dataPathAddr && gossipIp === dataIp
      ? pathTo(config.advertiseAddr, gossipIp, [...gossip, ...data])
      : [...pathTo(config.advertiseAddr, gossipIp, gossip), ...pathTo(config.dataPathAddr, dataIp, data)];
  if (members.length === 0) return pathsFrom();
  const traced = members.toSorted((a, b) => Number(a.state === 'alive') - Number(b.state === 'alive'));
  return traced.slice(0, MEMBERS_MAX).flatMap(({ name, addr, meta }) => {
    const paths = isStandIn(addr.ip)
      ? pathsFrom().map((path) => ({ ...path, ports: path.ports.filter(isUsedAcrossRouters) }))
      : pathsFrom(toLocal(addr.ip), toLocal(decodeMeta(meta)?.vtep?.ip ?? addr.ip));
    return paths.map((path) => ({ ...path, name }));
  });
}

/** The interfaces that could carry the cluster, such as that of a VPN. Bridges are for containers. */
function usableInterfaces(): string[] {
  const usable = thisMachine.addresses().filter(({ ip }) => !['loopback', 'linkLocal'].includes(ipKind(ip)));
  return listLinks().flatMap(({ name, kind }) =>
    kind !== 'bridge' &&
    ![HOST_LINK, 'lo'].includes(name) &&
    usable.some(({ interfaceName }) => interfaceName === name)
      ? name
      : [],
  );
}
