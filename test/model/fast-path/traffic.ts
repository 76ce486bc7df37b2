/**
 * Random traffic for the host of topology.ts: a small pool of connections, their replies, and damaged copies
 * of their frames.
 */
import { bytesToIp } from '../../../proto/address.ts';
import { RST, SYN, summed } from '../balanced.ts';
import type { Version } from '../balanced.ts';
import { concat, read16, u16 } from '../bytes.ts';
import type { Dice } from '../dice.ts';
import { ACK, FIN, GSO, PSH, pattern, tcp, udp, vnet } from '../frame.ts';
import type { TcpSpec } from '../frame.ts';
import { HOST, ROUTER, macsOf } from '../router.ts';
import {
  BACKEND_PORT,
  CONTAINERS,
  FORMER_SERVICE,
  LOCAL_STATIONS,
  MAIN,
  OUTSIDE,
  PUBLISHED,
  REMOTE_STATIONS,
  SERVICE,
  SERVICE_PORT,
  STATIONS,
  VERSIONS,
  addressesOf,
} from './topology.ts';
import type { Addresses, Place, Station } from './topology.ts';

/** A frame that enters the host. */
export interface Arrival {
  readonly place: Place;
  readonly vnet: Uint8Array;
  readonly frame: Uint8Array;
}

/** One direction of a connection. */
export interface Connection {
  /** Such as "service IPv6", or "service IPv6 reply". */
  readonly kind: string;
  readonly place: Place;
  readonly isTcp: boolean;
  readonly ends: Omit<TcpSpec, 'payload'>;
  /** The MAC to which the receiver replies. The default is the source of the frame that it gets. */
  readonly replyMac?: string;
  /** True until the first datagram of a UDP socket whose port no earlier socket had. */
  isFirst?: boolean;
  /** The opposite direction, as of the last frame that was forwarded. */
  reply?: Connection;
}

type Endpoint = Pick<Station, 'mac' | 'addresses'>;
type Route = readonly [from: Endpoint & Pick<Station, 'place'> & Pick<Connection, 'replyMac'>, to: Endpoint];

const viaRouter = (addresses: Addresses): Endpoint => ({ mac: ROUTER, addresses });
const GATEWAY = addressesOf(MAIN, 1);
const FROM_HOST_LINK = { place: { port: 'host link' }, mac: HOST, addresses: OUTSIDE } as const;

function neighbourOf(dice: Dice, from: Station, candidates: readonly Station[]): Route {
  return [from, dice.pick(candidates.filter((each) => each !== from && each.network === from.network))];
}

const ROUTES = {
  'switched locally': (dice) => neighbourOf(dice, dice.pick(CONTAINERS.slice(0, 3)), LOCAL_STATIONS),
  'switched anywhere': (dice) => neighbourOf(dice, dice.pick(LOCAL_STATIONS), STATIONS),
  'to a peer': (dice) => neighbourOf(dice, dice.pick(LOCAL_STATIONS), REMOTE_STATIONS),
  'from a peer': (dice) => neighbourOf(dice, dice.pick(REMOTE_STATIONS), LOCAL_STATIONS),
  routed: (dice) => [dice.pick(LOCAL_STATIONS), viaRouter(dice.pick(STATIONS).addresses)],
  outbound: (dice) => [dice.pick(LOCAL_STATIONS), viaRouter(OUTSIDE)],
  'from the host': (dice) => [FROM_HOST_LINK, viaRouter(dice.pick(STATIONS).addresses)],
  service: (dice) => [
    dice.pick(LOCAL_STATIONS.filter(({ network }) => network === MAIN)),
    viaRouter(SERVICE),
  ],
  'former service': (dice) => [dice.pick(CONTAINERS.slice(0, 3)), viaRouter(FORMER_SERVICE)],
  'published port': () => [FROM_HOST_LINK, viaRouter(PUBLISHED)],
  'published port from the gateway': () => [{ ...FROM_HOST_LINK, addresses: GATEWAY }, viaRouter(PUBLISHED)],
  'through an ingress host': (dice) => {
    const to = dice.pick(CONTAINERS);
    return [{ place: { peer: dice.roll(2), network: to.network }, ...viaRouter(OUTSIDE) }, to];
  },
  hairpin: (dice) => {
    const [client, backend] = neighbourOf(dice, dice.pick(CONTAINERS.slice(0, 4)), STATIONS);
    const from = {
      ...FROM_HOST_LINK,
      addresses: client.addresses,
      replyMac: dice.oneIn(4) ? ROUTER : client.mac,
    };
    return [from, viaRouter(backend.addresses)];
  },
} satisfies Record<string, (dice: Dice) => Route>;

/** Two addresses with a tracked connection have only exact entries, so most connections avoid OUTSIDE. */
function anyOutside(dice: Dice): Addresses {
  const host = 10 + dice.roll(200);
  return dice.oneIn(3) ? OUTSIDE : { 4: `198.51.100.${host}`, 6: `2001:db8::${host}` };
}

/** Only the runs with egress hosts have these routes. */
const EGRESS_ROUTES = {
  'to a server': (dice) => [dice.pick(LOCAL_STATIONS), viaRouter(anyOutside(dice))],
  'from a client': (dice) => [
    { ...FROM_HOST_LINK, addresses: anyOutside(dice) },
    viaRouter(dice.pick(LOCAL_STATIONS).addresses),
  ],
  'from a peer to a server': (dice) => [
    { ...dice.pick(REMOTE_STATIONS), replyMac: ROUTER },
    viaRouter(anyOutside(dice)),
  ],
} satisfies Record<string, (dice: Dice) => Route>;

/** Only the runs of datagram-traffic.ts have this route. */
const PEER_ROUTES = {
  'hairpin on a peer': (dice) => {
    const [client, backend] = neighbourOf(dice, dice.pick(REMOTE_STATIONS.slice(0, 2)), CONTAINERS);
    return [{ ...client, mac: ROUTER, replyMac: client.mac }, backend];
  },
} satisfies Record<string, (dice: Dice) => Route>;

export type RouteName = keyof typeof ROUTES | keyof typeof EGRESS_ROUTES | keyof typeof PEER_ROUTES;
export const EGRESS_ROUTE_NAMES = Object.keys(EGRESS_ROUTES) as RouteName[];
export const ROUTE_NAMES = Object.keys(ROUTES) as RouteName[];

const DNS_PORT = 53;
const POOL_SIZE = 40;
/** There are few ports, so that connections are reused, and direct ones collide with load-balanced ones. */
const SOURCE_PORTS = [5000, 5001, 5002, BACKEND_PORT];
const DESTINATION_PORTS = [BACKEND_PORT, BACKEND_PORT, 5000, SERVICE_PORT, DNS_PORT];
const DHCP_PORTS = { 4: { server: 67, client: 68 }, 6: { server: 547, client: 546 } };
const NO_ADDRESS = { 4: '0.0.0.0', 6: '::' };
const CONTROL_FLAGS = [SYN, SYN, SYN | ACK, SYN | ACK, FIN | ACK, FIN | ACK, RST, RST | ACK];
const PAYLOAD = pattern(3000);
const NEEDS_CHECKSUM = 1;

export class Traffic {
  readonly #dice: Dice;
  readonly #pool: Connection[];
  /** The kinds of the connections that start from now on. */
  routes: readonly RouteName[];

  constructor(dice: Dice, routes: readonly RouteName[] = ROUTE_NAMES) {
    this.#dice = dice;
    this.routes = routes;
    this.#pool = Array.from({ length: POOL_SIZE }, () => newConnection(dice, routes));
  }

  next(): { readonly connection: Connection; readonly arrival: Arrival } {
    const dice = this.#dice;
    if (dice.oneIn(60)) this.#pool[dice.roll(POOL_SIZE)] = newConnection(dice, this.routes);
    const request = dice.pick(this.#pool);
    const genuine = dice.oneIn(2) ? request : (request.reply ?? request);
    const connection = dice.oneIn(25) ? spoofed(dice, genuine) : genuine;
    if (dice.oneIn(40)) return { connection, arrival: randomSuperFrame(dice, connection) };
    const frame = frameOf(dice, connection);
    if (!dice.oneIn(5)) return { connection, arrival: { place: connection.place, vnet: vnet(), frame } };
    return {
      connection: { ...connection, kind: 'damaged' },
      arrival: { place: connection.place, vnet: vnet(), frame: damaged(dice, frame) },
    };
  }
}

/**
 * The TCP traffic of ordinary programs: each connection has a port of its own, and begins with a
 * handshake. Port entries must make no difference to such connections.
 */
export class OrderlyTraffic {
  readonly #dice: Dice;
  readonly #pool: Connection[];
  #ports = 0;
  #opening: Connection | undefined;
  routes: readonly RouteName[];

  constructor(dice: Dice, routes: readonly RouteName[] = ROUTE_NAMES) {
    this.#dice = dice;
    this.routes = routes;
    this.#pool = Array.from({ length: POOL_SIZE }, () => this.#connect(newConnection(dice, routes)));
  }

  next(): ReturnType<Traffic['next']> {
    const dice = this.#dice;
    const [connection, flags] = this.#nextSegment();
    const options = flags & SYN ? synOptions(dice) : new Uint8Array();
    const { frame } = tcp({ ...connection.ends, flags, options, payload: pattern(8) });
    return { connection, arrival: { place: connection.place, vnet: vnet(), frame } };
  }

  /** True between a SYN that has passed and its SYN-ACK. */
  get isInHandshake(): boolean {
    return this.#opening?.reply !== undefined;
  }

  #nextSegment(): [Connection, flags: number] {
    const [dice, answer] = [this.#dice, this.#opening?.reply];
    this.#opening = undefined;
    if (answer !== undefined) return [answer, SYN | ACK];
    const index = dice.roll(POOL_SIZE);
    const connection = this.#pool[index]!;
    if (connection.reply !== undefined && !dice.oneIn(6))
      return [dice.pick([connection, connection.reply]), dice.pick([ACK, ACK, FIN | ACK])];
    this.#opening = this.#pool[index] = this.#connect(
      dice.oneIn(8) ? newConnection(dice, this.routes) : connection,
    );
    return [this.#opening, SYN];
  }

  #connect(earlier: Connection): Connection {
    const connection = { ...earlier };
    delete connection.reply;
    const sourcePort = 32768 + 2 * (this.#ports++ % 14_000);
    return { ...connection, isTcp: true, ends: { ...connection.ends, sourcePort } };
  }
}

/** The connection with which the receiver of a forwarded frame replies. */
export function replyTo(connection: Connection, place: Place, frame: Uint8Array): Connection {
  const { kind, isTcp, replyMac, isFirst = false } = connection;
  const { version } = connection.ends;
  const [size, transport] = version === 4 ? [4, 34] : [16, 54];
  const addressAt = (at: number): string => bytesToIp(frame.subarray(at, at + size)) ?? '';
  const [from = '', to = ''] = macsOf(frame);
  const ends = {
    version,
    from,
    to: replyMac ?? to,
    source: addressAt(transport - size),
    destination: addressAt(transport - 2 * size),
    sourcePort: read16(frame, transport + 2),
    destinationPort: read16(frame, transport),
  };
  return { kind: `${kind} reply`, place, isTcp, ends, isFirst };
}

export function newConnection(dice: Dice, routes: readonly RouteName[]): Connection {
  const [name, version] = [dice.pick(routes), dice.pick(VERSIONS)];
  const [from, to]: Route = { ...ROUTES, ...EGRESS_ROUTES, ...PEER_ROUTES }[name](dice);
  const isForService = to.addresses === SERVICE || to.addresses === PUBLISHED;
  const ends = {
    version,
    from: from.mac,
    to: to.mac,
    source: from.addresses[version],
    destination: to.addresses[version],
    sourcePort: dice.pick(SOURCE_PORTS),
    destinationPort: isForService ? SERVICE_PORT : dice.pick(DESTINATION_PORTS),
  };
  const { place, replyMac } = from;
  return {
    kind: `${name} IPv${version}`,
    place,
    isTcp: !dice.oneIn(3),
    ends,
    ...(replyMac !== undefined && { replyMac }),
  };
}

/**
 * The connection with one part that belongs to another station or to DHCP. A guard drops most of these
 * frames.
 */
export function spoofed(dice: Dice, connection: Connection): Connection {
  const other = dice.pick(STATIONS);
  const version: Version = connection.ends.version;
  const { server, client } = DHCP_PORTS[version];
  const withoutAddress = { ...connection.ends, source: NO_ADDRESS[version] };
  const part = dice.pick([
    { place: other.place },
    { ends: { ...connection.ends, from: other.mac } },
    { ends: { ...connection.ends, source: other.addresses[version] } },
    { ends: { ...connection.ends, destinationPort: client }, isTcp: false },
    { ends: { ...connection.ends, sourcePort: server }, isTcp: false },
    { ends: { ...withoutAddress, sourcePort: client, destinationPort: server }, isTcp: false },
    { ends: withoutAddress },
  ]);
  return { ...connection, ...part, kind: 'spoofed' };
}

function frameOf(dice: Dice, { isTcp, ends }: Connection): Uint8Array {
  const flags = dice.oneIn(6) ? dice.pick(CONTROL_FLAGS) : dice.pick([ACK, ACK | PSH]);
  const spec = {
    ...ends,
    flags,
    id: dice.roll(0x10000),
    sequence: dice.roll(2 ** 32),
    hopLimit: dice.oneIn(20) ? dice.roll(3) : 64,
    doNotFragment: !dice.oneIn(4),
    options: flags & SYN ? synOptions(dice) : new Uint8Array(),
    payload: PAYLOAD.subarray(dice.roll(256)).subarray(
      0,
      dice.oneIn(20) ? 500 + dice.roll(1100) : dice.roll(40),
    ),
    ...(dice.oneIn(100) ? dice.pick([{ tags: [5] }, { extra: new Uint8Array(8) }]) : {}),
  };
  if (isTcp) return tcp(spec).frame;
  const { frame, l4 } = udp(spec);
  return dice.oneIn(10) ? frame.fill(0, l4 + 6, l4 + 8) : frame; // A UDP checksum is optional.
}

/** The sizes are on both sides of the limits for a path MTU of 1,500 bytes. */
export function synOptions(dice: Dice): Uint8Array {
  const mss = concat(Uint8Array.of(2, 4), u16(dice.pick([536, 1390, 1391, 1410, 1411, 8960])));
  return dice.pick([mss, mss, concat(Uint8Array.of(1, 1, 1, 1), mss), new Uint8Array()]);
}

function randomSuperFrame(dice: Dice, connection: Connection): Arrival {
  const gsoSize = dice.pick([500, 1390, 1391, 1402, 1403, 1410, 1411, 1422, 1423]);
  return superFrameOf(connection, gsoSize, gsoSize + 1 + dice.roll(1500));
}

export function superFrameOf(
  { place, isTcp, ends }: Connection,
  gsoSize: number,
  payloadBytes: number,
): Arrival {
  const spec = { ...ends, payload: PAYLOAD.subarray(0, payloadBytes) };
  const { frame, l4, headers } = isTcp ? tcp(spec, 'partial') : udp(spec, 'partial');
  const tcpType = ends.version === 4 ? GSO.tcpv4 : GSO.tcpv6;
  const offload = {
    flags: NEEDS_CHECKSUM,
    headerLength: headers,
    gsoSize,
    csumStart: l4,
    csumOffset: isTcp ? 16 : 6,
  };
  return { place, frame, vnet: vnet({ ...offload, gsoType: isTcp ? tcpType : GSO.udp }) };
}

/**
 * Changes a header byte, or the frame's length. Mostly the IPv4 header checksum is corrected, so that it does
 * not hide the change.
 */
function damaged(dice: Dice, frame: Uint8Array): Uint8Array {
  if (dice.oneIn(10)) return concat(frame, new Uint8Array(1 + dice.roll(8)));
  const isIpv4 = read16(frame, 12) === 0x0800;
  const isTruncated = dice.oneIn(8);
  const copy = frame.slice(
    0,
    isTruncated ? frame.length - 1 - dice.roll(Math.min(30, frame.length - 34)) : undefined,
  );
  if (!isTruncated) {
    const at = dice.roll(Math.min(copy.length, isIpv4 ? 58 : 78));
    copy[at] = dice.oneIn(2) ? dice.roll(256) : (copy[at] ?? 0) ^ (1 << dice.roll(8));
  } else if (dice.oneIn(2)) {
    if (isIpv4) copy.set(u16(copy.length - 14), 16);
    else copy.set(u16(copy.length - 54), 18);
  }
  return isIpv4 && !dice.oneIn(4) ? summed(copy, 14) : copy;
}
