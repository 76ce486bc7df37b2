/**
 * The host whose core and cache programs the differential test compares: its networks, ports, peers and
 * services, and their changes.
 */
import { FORMER_CLIENT } from '../../../agent/datapath/dataplane/dataplane.ts';
import {
  BINDING_FORMER_RANGE,
  FDB_LOCAL,
  FDB_STATIC,
  GATEWAY_EGRESS,
  GATEWAY_HAIRPIN,
  GATEWAY_INTERNAL,
  GATEWAY_RESERVED,
  GATEWAY_ROUTED,
  HOST_NETWORK,
  HOST_PORT,
  NEIGHBOUR_LOCAL,
  OP_BACKEND_DEL,
  OP_BINDING_DEL,
  OP_CACHE_PEER,
  OP_CACHE_PORT,
  OP_FDB_DEL,
  OP_GATEWAY_DEL,
  OP_NEIGHBOUR_DEL,
  OP_NEIGHBOUR_PUT,
  OP_NETWORK_DEL,
  OP_PEER_DEL,
  OP_PEER_RELAY,
  OP_PORT_DEL,
  OP_PORT_PUT,
  OP_SERVICE_DEL,
  OP_SUBNET_DEL,
  OP_SUBNET_PUT,
  PEER_LEARN,
  PORT_OFFLOAD,
  PORT_REFLECT,
  PORT_STRICT_MTU,
  PORT_USO,
  TO_TAP,
  TO_VETH,
} from '../../../agent/datapath/dataplane/shared/core-abi.ts';
import { FORMER_VIP, putMember, putService } from '../balanced.ts';
import type { Version } from '../balanced.ts';
import { ip, mac } from '../bytes.ts';
import type { Dice } from '../dice.ts';
import type { Harness } from '../harness.ts';
import { bind, putGateway } from '../router.ts';

export const VERSIONS = [4, 6] as const;
export type Addresses = Readonly<Record<Version, string>>;

/** The networks MAIN and ROUTED are routed to each other. */
export const [MAIN, ROUTED, ENCRYPTED] = [1, 2, 3];
const NETWORKS = [MAIN, ROUTED, ENCRYPTED];
const MTUS = new Map([
  [MAIN, 1450],
  [ROUTED, 1340],
  [ENCRYPTED, 1418],
]);
/** The MTU of the host link, and of the path to each peer. */
export const WIDEST_MTU = 1450;
export const vniOf = (network: number): number => 0xab_0000 + network;

/** Peer 2 is a static peer. */
const PEERS = [0, 1, 2];
const STATIC_PEER = 2;
export const peerAddressOf = (peer: number, underlay: Version): string =>
  underlay === 4 ? `192.0.2.${peer + 10}` : `2001:db8:ff::${peer + 10}`;
export const localAddressOf = (underlay: Version): string => peerAddressOf(89, underlay);

/** Where a frame enters or leaves the host. */
export type Place =
  { readonly port: number | 'host link' } | { readonly peer: number; readonly network: number };

export function placeOfPeer(address: string, vni: number, underlay: Version): Place | undefined {
  const peer = PEERS.find((each) => peerAddressOf(each, underlay) === address);
  const network = NETWORKS.find((each) => vniOf(each) === vni);
  return peer === undefined || network === undefined ? undefined : { peer, network };
}

/** A container or machine. */
export interface Station {
  readonly network: number;
  readonly place: Place;
  readonly mac: string;
  readonly addresses: Addresses;
}

export function addressesOf(network: number, host: number): Addresses {
  return { 4: `10.${network}.0.${host}`, 6: `fd0${network}::${host}` };
}

function station(network: number, host: number, place: Place): Station {
  return { network, place, mac: `02:00:00:00:0${network}:${host}`, addresses: addressesOf(network, host) };
}

/**
 * Ports 0 to 5 are containers with a veth pair. Port 6 is a container with a TAP of its own, and port 7 a TAP
 * with several machines.
 */
export const TAP_CONTAINER_PORT = 6;
const SHARED_TAP_PORT = 7;
export const CONTAINERS = [MAIN, MAIN, MAIN, ROUTED, ENCRYPTED, ENCRYPTED, MAIN].map((network, port) =>
  station(network, 10 + port, { port }),
);
const MACHINES = [20, 21].map((host) => station(MAIN, host, { port: SHARED_TAP_PORT }));
export const LOCAL_STATIONS = [...CONTAINERS, ...MACHINES];
export const REMOTE_STATIONS = [
  station(MAIN, 30, { peer: 0, network: MAIN }),
  station(MAIN, 31, { peer: 1, network: MAIN }),
  station(MAIN, 32, { peer: STATIC_PEER, network: MAIN }),
  station(ROUTED, 33, { peer: 0, network: ROUTED }),
  station(ENCRYPTED, 34, { peer: 1, network: ENCRYPTED }),
];
export const STATIONS = [...LOCAL_STATIONS, ...REMOTE_STATIONS];

export const OUTSIDE: Addresses = { 4: '198.51.100.9', 6: '2001:db8::9' };
/** The virtual IPs of a service in the network MAIN, and of this host's published port. */
export const SERVICE = addressesOf(MAIN, 90);
export const PUBLISHED: Addresses = { 4: '240.0.0.1', 6: 'fd8e:6f76:6c64::f001' };
/** Until 0.10.0: the service's virtual IPs of 0.8.0, which only the containers on these ports reach. */
export const FORMER_SERVICE: Addresses = FORMER_VIP;
export const FORMER_PORTS: readonly number[] = [0, 2];
export const [SERVICE_PORT, BACKEND_PORT] = [80, 8080];
export const BACKENDS = [10, 11, 30, 31].map((host) => addressesOf(MAIN, host));

export interface PortInterface {
  readonly ifindex: number;
  readonly kind: 'veth' | 'tap';
  readonly tapIfindex: number;
}

/** The interface at which a cache program runs for a port. A TAP inside a container has none. */
export function interfaceOf(port: number | 'host link'): PortInterface | undefined {
  if (port === 'host link') return { ifindex: 99, kind: 'tap', tapIfindex: 99 };
  if (port === TAP_CONTAINER_PORT) return undefined;
  const ifindex = 100 + port;
  return port === SHARED_TAP_PORT
    ? { ifindex, kind: 'tap', tapIfindex: ifindex }
    : { ifindex, kind: 'veth', tapIfindex: 300 + port };
}

export const PORTS = ['host link', ...CONTAINERS.keys(), SHARED_TAP_PORT] as const;

export function mtuOf(port: number | 'host link'): number {
  return port === 'host link' ? WIDEST_MTU : (MTUS.get(LOCAL_STATIONS[port]?.network ?? MAIN) ?? 0);
}

/** True if a bridge may be behind the port. */
export const isShared = (port: number | 'host link'): boolean => port === SHARED_TAP_PORT;

/** Tells the core that the kernel checks the MTU in every redirect, as before Linux 5.12. */
export const withStrictMtus: Change = (h) => {
  for (const port of PORTS.filter(interfaceOf)) {
    const network = port === 'host link' ? HOST_NETWORK : LOCAL_STATIONS[port]!.network;
    putPort(h, port, network, mtuOf(port), PORT_STRICT_MTU);
  }
};

/** A change of a core's tables. It has the same effect on every core. */
export type Change = (h: Harness) => void;

export class Topology {
  readonly #underlay: Version;

  constructor(underlay: Version) {
    this.#underlay = underlay;
  }

  /**
   * Fills the tables, or undoes all changes. Entries that are already right are written again, which must not
   * disturb the cache.
   */
  readonly restore: Change = (h) => {
    for (const peer of PEERS) this.#putPeer(h, peer, 1472);
    for (const network of NETWORKS) putNetwork(h, network);
    putPort(h, 'host link', HOST_NETWORK);
    for (const each of STATIONS) putStation(h, each);
    for (const version of VERSIONS) {
      h.command({ op: OP_NEIGHBOUR_DEL, network: MAIN, ip: ip(SERVICE[version]) });
      putServices(h, version);
    }
  };

  randomChange(dice: Dice): Change {
    const changes = [
      ...addressChanges(dice),
      ...portChanges(dice),
      ...networkChanges(dice),
      ...serviceChanges(dice),
      ...this.#peerChanges(dice),
    ];
    return dice.pick(changes);
  }

  #putPeer(h: Harness, peer: number, maxPayload: number): void {
    h.peer(peer, peerAddressOf(peer, this.#underlay), maxPayload, peer === STATIC_PEER ? PEER_LEARN : 0);
    h.command({ op: OP_PEER_RELAY, peer, next: peer, id: peer === STATIC_PEER ? 0 : peer + 1, networks: 0 });
    allowKernelPath(h, peer, peer !== STATIC_PEER, peer !== STATIC_PEER);
  }

  #peerChanges(dice: Dice): Change[] {
    const peer = dice.roll(STATIC_PEER);
    const maxPayload = dice.pick([700, 1300, 8972]);
    return [
      (h) => this.#putPeer(h, peer, maxPayload),
      (h) => h.command({ op: OP_PEER_DEL, peer }),
      (h) => h.peer(peer, peerAddressOf(peer + 50, this.#underlay)),
      (h) => h.command({ op: OP_PEER_RELAY, peer, next: 1 - peer, id: peer + 1, networks: 0 }),
      (h) => h.command({ op: OP_CACHE_PEER, peer, isUsable: true, isAnnounced: true, maxFrame: 600 }),
      (h) => allowKernelPath(h, peer, true, false),
      (h) => allowKernelPath(h, peer, false, false),
    ];
  }
}

function allowKernelPath(h: Harness, peer: number, isAnnounced: boolean, isUsable: boolean): void {
  h.command({ op: OP_CACHE_PEER, peer, isUsable, isAnnounced });
}

function putNetwork(h: Harness, network: number): void {
  if (network === ENCRYPTED) h.encryptedNetwork(network, vniOf(network));
  else h.network(network, vniOf(network));
  putGateways(h, network, [GATEWAY_RESERVED, GATEWAY_EGRESS, GATEWAY_ROUTED, GATEWAY_HAIRPIN]);
}

function putGateways(h: Harness, network: number, flags: readonly number[]): void {
  for (const version of VERSIONS)
    putGateway(h, network, addressesOf(network, 1)[version], version === 4 ? 16 : 64, flags);
}

export function portNumberOf(port: number | 'host link'): number {
  return port === 'host link' ? HOST_PORT : port;
}

function putPort(h: Harness, port: number | 'host link', network: number, mtu = mtuOf(port), more = 0): void {
  const link = interfaceOf(port);
  const flags = PORT_OFFLOAD | PORT_USO | more | (isShared(port) ? PORT_REFLECT : 0);
  h.command({ op: OP_PORT_PUT, port: portNumberOf(port), network, macQuota: 1000, mtu, flags });
  if (link === undefined) return;
  const output = link.kind === 'veth' ? TO_VETH : TO_TAP;
  h.command({
    op: OP_CACHE_PORT,
    port: portNumberOf(port),
    ifindex: link.ifindex,
    output,
    tapIfindex: link.tapIfindex,
  });
}

function putStation(h: Harness, { network, place, mac: own, addresses }: Station): void {
  const port = 'port' in place ? portNumberOf(place.port) : undefined;
  if (port !== undefined) putPort(h, port, network);
  if (port !== undefined && port !== SHARED_TAP_PORT)
    bind(h, port, own, Object.values(addresses), FORMER_PORTS.includes(port) ? BINDING_FORMER_RANGE : 0);
  putMac(h, network, own, place);
  for (const address of Object.values(addresses)) {
    const flags = port === undefined ? 0 : NEIGHBOUR_LOCAL;
    h.command({ op: OP_NEIGHBOUR_PUT, network, port: port ?? 0, ip: ip(address), mac: mac(own), flags });
  }
}

function putMac(h: Harness, network: number, address: string, place: Place): void {
  if ('peer' in place) h.fdb(network, mac(address), place.peer);
  else h.fdb(network, mac(address), portNumberOf(place.port), FDB_LOCAL);
}

/**
 * The service of the network has the index 4 or 6. The published port has one service for each protocol.
 * `draining` is the index of a backend.
 */
export function putServices(h: Harness, version: Version, draining?: number): void {
  const published = { network: HOST_NETWORK, address: PUBLISHED[version], port: SERVICE_PORT };
  const services = [
    { service: version, network: MAIN, address: SERVICE[version] },
    { service: version + 40, network: MAIN, address: FORMER_SERVICE[version], client: FORMER_CLIENT },
    { service: version + 10, protocol: 6, ...published },
    { service: version + 20, protocol: 17, ...published },
  ];
  for (const spec of services) {
    putService(h, spec);
    for (const [index, backend] of BACKENDS.entries())
      putMember(h, index, backend[version], {
        service: spec.service,
        network: MAIN,
        port: BACKEND_PORT,
        isDraining: index === draining,
      });
  }
}

/** A MAC or an IP address moves or disappears. */
function addressChanges(dice: Dice): Change[] {
  const { network, mac: own, addresses } = dice.pick(STATIONS);
  const other = dice.pick(STATIONS.filter((each) => each.network === network));
  const address = ip(addresses[dice.pick(VERSIONS)]);
  return [
    (h) => putMac(h, network, own, other.place),
    (h) => h.fdb(network, mac(own), 0, FDB_STATIC),
    (h) => h.command({ op: OP_FDB_DEL, network, mac: mac(own) }),
    (h) => h.command({ op: OP_FDB_DEL, network, mac: mac(own), flags: FDB_LOCAL }),
    (h) => h.command({ op: OP_NEIGHBOUR_PUT, network, ip: address, mac: mac(other.mac) }),
    (h) => h.command({ op: OP_NEIGHBOUR_DEL, network, ip: address }),
  ];
}

function portChanges(dice: Dice): Change[] {
  const port = dice.roll(SHARED_TAP_PORT + 1);
  const [own, other] = [dice.pick(LOCAL_STATIONS.slice(port, port + 1)), dice.pick(LOCAL_STATIONS)];
  return [
    (h) => h.command({ op: OP_PORT_DEL, port }),
    (h) => h.command({ op: OP_PORT_DEL, port: portNumberOf('host link') }),
    (h) =>
      h.command({
        op: OP_PORT_PUT,
        port,
        network: other.network,
        macQuota: 100,
        mtu: mtuOf(port),
        flags: PORT_OFFLOAD | PORT_USO,
      }),
    (h) => putPort(h, port, own.network, 1000),
    withStrictMtus,
    (h) => bind(h, port, own.mac, Object.values(other.addresses)),
    (h) => bind(h, port, other.mac, Object.values(own.addresses)),
    (h) =>
      bind(
        h,
        port,
        own.mac,
        Object.values(own.addresses),
        FORMER_PORTS.includes(port) ? 0 : BINDING_FORMER_RANGE,
      ),
    (h) => h.command({ op: OP_BINDING_DEL, port }),
  ];
}

function networkChanges(dice: Dice): Change[] {
  const network = dice.pick(NETWORKS);
  const remaining = dice.pick([[GATEWAY_EGRESS], [GATEWAY_ROUTED], [GATEWAY_EGRESS, GATEWAY_INTERNAL]]);
  return [
    (h) => putGateways(h, network, [GATEWAY_RESERVED, ...remaining]),
    (h) => h.command({ op: OP_GATEWAY_DEL, network }),
    (h) => h.encryptedNetwork(network, vniOf(network)),
    (h) => h.network(network, vniOf(network + 50)),
    (h) => h.command({ op: OP_NETWORK_DEL, network }),
  ];
}

function serviceChanges(dice: Dice): Change[] {
  const version = dice.pick(VERSIONS);
  const service = version + dice.pick([0, 10, 20, 40]);
  const index = dice.roll(BACKENDS.length);
  const address = dice.pick(BACKENDS)[version];
  return [
    ...takeoversOf(version, dice.pick(STATIONS.filter(({ network }) => network === MAIN))),
    (h) => h.command({ op: OP_SERVICE_DEL, service }),
    (h) => h.command({ op: OP_BACKEND_DEL, service, backend: index }),
    (h) => putMember(h, index, address, { service, network: MAIN, port: BACKEND_PORT, isDraining: true }),
    // An address that was reached through the host link becomes a virtual IP, or part of an overlay subnet.
    (h) => putService(h, { service, network: MAIN, address: OUTSIDE[version] }),
    (h) =>
      h.command({
        op: OP_SUBNET_PUT,
        index: version,
        prefixLength: version === 4 ? 24 : 64,
        ip: ip(OUTSIDE[version]),
      }),
    (h) => h.command({ op: OP_SUBNET_DEL, index: version }),
  ];
}

/** A container gets the address of the service. The service's row is removed only a moment later. */
export function takeoversOf(version: Version, taker: Station): Change[] {
  const take: Change = (h) =>
    h.command({ op: OP_NEIGHBOUR_PUT, network: MAIN, ip: ip(SERVICE[version]), mac: mac(taker.mac) });
  const removeService: Change = (h) => h.command({ op: OP_SERVICE_DEL, service: version });
  return [take, (h) => [take, removeService].forEach((change) => change(h))];
}
