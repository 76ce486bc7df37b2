/** Builds the rows of the status page's lists from the responses of the admin API. These are pure functions. */
import { sortBy } from '../../platform/base/sort-by.ts';
import type { FdbEntry, NetworkSummary } from '../../overlay/networks/schemas.ts';
import type { Service, ServicePorts } from '../../overlay/services/schemas.ts';
import { relayOf } from '../status/schemas.ts';
import type { Peer, Status } from '../status/schemas.ts';
import type { ContainerRow, HostRow, NetworkRow, OutsideHost, OutsideNetwork, ServiceRow } from './view.ts';

/** Omits the hosts' own interfaces on a network, which send frames but have neither a name nor an address. */
export function containersOf(fdb: readonly FdbEntry[]): FdbEntry[] {
  return fdb.filter(({ name, ips, owner }) => name !== undefined || ips.length > 0 || owner === undefined);
}

/** Sorts hosts that need attention first, then this host, then the others. */
export function hostRows(status: Status, peers: readonly Peer[], endpoints: readonly FdbEntry[]): HostRow[] {
  const containers = countBy(endpoints, ({ owner }) => owner);
  const self: HostRow = { name: status.node, isSelf: true, address: status.advertiseAddr, state: 'alive' };
  const rows = [self, ...peers.map(hostRow)].map((row) => ({
    ...row,
    containers: containers.get(row.name) ?? 0,
  }));
  return inOrder(rows, (row) => `${rank(row)} ${row.name}`);
}

function hostRow(peer: Peer): HostRow {
  const { name, addr, state, downSince, rttMs, loss, pathMtu, sealed, session, blocked } = peer;
  const relay = relayOf(peer);
  return {
    name,
    address: addr,
    state,
    ...(downSince !== undefined && { downSince }),
    ...(state === 'alive' && {
      ...(blocked !== undefined && { blocked }),
      ...(rttMs !== undefined && { rttMs }),
      ...(loss !== undefined && { loss }),
      ...(pathMtu !== undefined && { pathMtu }),
      ...((sealed || session !== undefined) && { encryption: sealed ? 'on' : 'missing' }),
      ...(relay !== undefined && { relay }),
    }),
  };
}

const STATES: readonly Peer['state'][] = ['dead', 'suspect', 'alive', 'left'];

function rank({ state, encryption, relay, blocked, isSelf }: HostRow): number {
  const isGood = encryption !== 'missing' && relay === undefined && blocked === undefined;
  return STATES.indexOf(state) * 3 + (isSelf ? 1 : isGood ? 2 : 0);
}

export function networkRows(
  networks: readonly NetworkSummary[],
  endpoints: readonly FdbEntry[],
): NetworkRow[] {
  const containers = countBy(endpoints, ({ vni }) => vni);
  const rows = networks.map(({ name, vni, subnet, subnet6, mtu, encrypted, status, peers, macs }) => ({
    name,
    vni,
    subnets: [subnet, subnet6].filter((text) => text !== undefined),
    ...(mtu !== undefined && { mtu }),
    encrypted,
    isConflict: status === 'conflict',
    hosts: peers + (macs === undefined ? 0 : 1),
    ...(macs !== undefined && { containers: containers.get(vni) ?? 0 }),
  }));
  return inOrder(rows, ({ name, isConflict }) => `${isConflict ? 0 : 1} ${name}`);
}

/** The row for clients on other hosts: it omits the address and the number of containers. */
export function outsideHost(row: HostRow): OutsideHost {
  const { name, isSelf, state, downSince, blocked, relay, rttMs, loss, pathMtu } = row;
  return {
    name,
    state,
    ...(downSince !== undefined && { downSince }),
    ...(blocked !== undefined && relay === undefined && { blocked }),
    ...(isSelf && { isSelf }),
    ...(rttMs !== undefined && { rttMs }),
    ...(loss !== undefined && { loss }),
    ...(pathMtu !== undefined && { pathMtu }),
  };
}

export function outsideNetwork({ name, containers }: NetworkRow): OutsideNetwork {
  return { name, ...(containers !== undefined && { containers }) };
}

/** Sorts named containers first. */
export function containerRows(endpoints: readonly FdbEntry[]): ContainerRow[] {
  const rows = endpoints.map(({ mac, name, network, ips, owner, vtep }) => ({
    mac,
    ...(name !== undefined && { name }),
    network,
    addresses: ips,
    host: owner ?? vtep ?? '',
  }));
  return inOrder(rows, ({ name, mac }) => (name === undefined ? `1 ${mac}` : `0 ${name}`));
}

const SERVING: ReadonlySet<string> = new Set(['running', 'healthy']);

/** Omits a service that is just the name of a single container and has no published ports. */
export function serviceRows(services: readonly Service[]): ServiceRow[] {
  const rows = services.flatMap(({ name, network, members }): ServiceRow[] => {
    const ports = [...new Set(members.flatMap((member) => member.ports.map(portText)))];
    const isPlain = members.length === 1 && members[0]?.container.toLowerCase() === name;
    if (isPlain && ports.length === 0) return [];
    const hosts = [...new Set(members.map(({ host }) => host))];
    const states = countBy(members, ({ state = 'running' }) => state);
    const away = Object.fromEntries([...states].filter(([state]) => !SERVING.has(state)));
    return [{ name, network, containers: members.length, away, hosts, ports }];
  });
  return inOrder(rows, ({ name, away }) => `${Object.keys(away).length > 0 ? 0 : 1} ${name}`);
}

function portText({ protocol, hostPort, port, count }: ServicePorts): string {
  const range = (first: number): string => (count > 1 ? `${first}-${first + count - 1}` : `${first}`);
  return `${range(hostPort)}→${range(port)}/${protocol}`;
}

function countBy<T, Key>(items: Iterable<T>, key: (item: T) => Key): Map<Key, number> {
  const counts = new Map<Key, number>();
  for (const item of items) {
    const of = key(item);
    counts.set(of, (counts.get(of) ?? 0) + 1);
  }
  return counts;
}

const DIGITS = 10;

/** Natural sort order: web-2 comes before web-10. Each key is computed once, because lists may be long. */
function inOrder<T>(rows: readonly T[], keyOf: (row: T) => string): T[] {
  const keyed = rows.map((row) => ({
    row,
    key: keyOf(row).replaceAll(/\d+/g, (digits) => digits.padStart(DIGITS, '0')),
  }));
  return sortBy(keyed, ({ key }) => key).map(({ row }) => row);
}
