/** The seeds of the target `core`, from the builders of the other tests. This file has the connections. */
import { RST, SYN, fragments } from '../../model/balanced.ts';
import type { Version } from '../../model/balanced.ts';
import { Dice } from '../../model/dice.ts';
import { ACK, BROADCAST, FIN, icmp, pattern, tcp, udp } from '../../model/frame.ts';
import { HOST, ROUTER } from '../../model/router.ts';
import {
  BACKENDS,
  BACKEND_PORT,
  CONTAINERS,
  MAIN,
  SERVICE,
  SERVICE_PORT,
  STATIONS,
  VERSIONS,
  addressesOf,
  vniOf,
} from '../../model/fast-path/topology.ts';
import type { Station } from '../../model/fast-path/topology.ts';
import {
  EGRESS_ROUTE_NAMES,
  ROUTE_NAMES,
  newConnection,
  superFrameOf,
  synOptions,
} from '../../model/fast-path/traffic.ts';
import type { Connection } from '../../model/fast-path/traffic.ts';
import type { SeedStep } from '../script.ts';
import { FURTHER_CHANGES } from './changes.ts';
import { ENCRYPTED_SERVICE, FURTHER_STATIONS, VARIANT } from './host.ts';
import { floodSeeds, packetSeeds } from './packet-seeds.ts';
import { arrival, punted } from './seed-steps.ts';
import type { Steps } from './seed-steps.ts';
import { FORMAT, PACKET_KINDS } from './steps.ts';
import type { Kind } from './steps.ts';

const CONNECTIONS_PER_ROUTE = 8;
const COLLISIONS = 48;
const SEED_BYTES_MAX = 4096;
const PACKET_STEPS = new Set<Kind>([...PACKET_KINDS, 'reply', 'error', 'grow']);
const NO_BYTES: Uint8Array = new Uint8Array();
/** As IPv4 options, one that fragments must repeat and one that they must not. */
const IP_OPTIONS = Uint8Array.of(0x94, 4, 0, 0, 7, 3, 4, 0);

export function coreSeeds(): Uint8Array[] {
  const dice = new Dice(1);
  const connections = [...routedConnections(dice), ...furtherConnections(dice)];
  const scripts = [
    ...connections.flatMap((connection) => [conversation(dice, connection), oddPackets(dice, connection)]),
    ...Array.from({ length: COLLISIONS }, () => collision(dice)),
    ...FURTHER_CHANGES.flatMap((_, change) => [0, 1].map(() => acrossChange(dice, change))),
    ...packetSeeds(),
  ];

  return [
    ...scripts.map((steps) => FORMAT.write(randomVariant(dice), withVariations(dice, steps))),
    ...floodSeeds().map((steps) => FORMAT.write(VARIANT.manyPorts, steps)),
  ].filter(({ length }) => length <= SEED_BYTES_MAX);
}

function randomVariant(dice: Dice): number {
  const rare = VARIANT.release | VARIANT.capture | VARIANT.lowRateLimits;
  return dice.roll(VARIANT.manyPorts) & (dice.oneIn(3) ? 0xff : ~rare);
}

/** The body of the step gives the fuzzer some bytes whose every change makes other variations. */
function withVariations(dice: Dice, steps: Steps): Steps {
  const packets = [...steps.keys()].filter((index) => PACKET_STEPS.has(steps[index]![0]));
  return steps.toSpliced((packets.length === 0 ? 0 : dice.pick(packets)) + 1, 0, ['vary', 40, pattern(24)]);
}

function packetOf({ place, isTcp, ends }: Connection, flags: number, options = NO_BYTES): SeedStep<Kind> {
  const spec = { ...ends, flags, options, payload: pattern(flags === ACK || !isTcp ? 8 : 0) };
  return arrival(place, (isTcp ? tcp(spec) : udp(spec)).frame);
}

function routedConnections(dice: Dice): Connection[] {
  return [...ROUTE_NAMES, ...EGRESS_ROUTE_NAMES].flatMap((route) =>
    Array.from({ length: CONNECTIONS_PER_ROUTE }, () => newConnection(dice, [route])),
  );
}

/** Connections with the members that the topology lacks, to an encrypted service, and to everybody. */
function furtherConnections(dice: Dice): Connection[] {
  const between = (from: Station, to: Pick<Station, 'mac' | 'addresses'>): Connection => {
    const version = dice.pick(VERSIONS);
    const addresses = { source: from.addresses[version], destination: to.addresses[version] };
    const ends = { version, from: from.mac, to: to.mac, ...addresses };
    return { kind: 'further', place: from.place, isTcp: dice.oneIn(2), ends };
  };

  return FURTHER_STATIONS.flatMap((remote) => {
    const local = dice.pick(CONTAINERS.filter(({ network }) => network === remote.network));
    const service = { mac: ROUTER, addresses: remote.network === MAIN ? SERVICE : ENCRYPTED_SERVICE };
    const everybody = { mac: BROADCAST, addresses: addressesOf(remote.network, 255) };
    return [between(remote, local), ...[remote, service, everybody].map((to) => between(local, to))];
  });
}

/** A connection from its first packet to its end, and its rows until they expire. */
function conversation(dice: Dice, connection: Connection): Steps {
  const { place } = connection;
  const { frame, vnet: offload } = superFrameOf(connection, dice.pick([100, 1400, 1500]), 8);
  const large =
    'port' in place
      ? arrival(place, frame, offload)
      : punted(place.peer, vniOf(place.network), frame, offload);

  const middles: Steps[] = [
    [large, ['grow', dice.pick([1, 12, 250])], ['repeat', 3]],
    [packetOf(connection, ACK), ['grow', dice.pick([0, 5, 6])], ['repeat', dice.pick([3, 200])]],
    [packetOf(connection, SYN), ['repeat', 20, Uint8Array.of(1)], ['policy', dice.roll(256)]],
    [
      ['hit', 1],
      ['wait', 3],
      ['change', dice.roll(256)],
    ],
  ];
  return [
    packetOf(connection, SYN, synOptions(dice)),
    ['reply', dice.oneIn(5) ? RST | ACK : SYN | ACK],
    ['reply', ACK],
    ...dice.pick(middles),
    packetOf(connection, FIN | ACK),
    ['reply', FIN | ACK],
    ['wait', dice.roll(256)],
  ];
}

/** An echo request, an error, fragments and a packet that must be fragmented, under a random failure. */
function oddPackets(dice: Dice, { place, ends }: Connection): Steps {
  const isIpv4 = ends.version === 4;
  const { frame } = udp({ ...ends, doNotFragment: false, payload: pattern(24) });
  const withOptions = udp({ ...ends, doNotFragment: false, extra: IP_OPTIONS, payload: pattern(8) }).frame;
  const unreachable = isIpv4 ? Uint8Array.of(3, 3) : Uint8Array.of(1, 4);

  return dice.pick<Steps>([
    [arrival(place, withOptions), ['grow', 12]],
    [arrival(place, icmp({ ...ends, type: isIpv4 ? 8 : 128, payload: pattern(8) })), ['reply']],
    [arrival(place, frame), ['error', 0, unreachable]],
    [...fragments(frame, 7, 16).map((fragment) => arrival(place, fragment)), ['reply']],
    [['fail', dice.roll(4)], ['underlay', dice.roll(4)], arrival(place, frame), ['grow', 12]],
  ]);
}

/** One client uses one source port directly, through a virtual IP and through the host, in any order. */
function collision(dice: Dice): Steps {
  const version: Version = dice.pick(VERSIONS);
  const isTcp = !dice.oneIn(3);
  const client = CONTAINERS[dice.roll(3)]!;
  const base = {
    version,
    from: client.mac,
    to: ROUTER,
    source: client.addresses[version],
    sourcePort: 40_000,
  };
  const way = (place: Station['place'], ends: Partial<Connection['ends']>): Connection => ({
    kind: 'collision',
    place,
    isTcp,
    ends: { ...base, destinationPort: BACKEND_PORT, ...ends },
  });

  const backends = STATIONS.filter(({ addresses }) => BACKENDS.some((each) => each[4] === addresses[4]));
  const ways = [
    [way(client.place, { destination: SERVICE[version], destinationPort: SERVICE_PORT })],
    backends.map(({ mac, addresses }) => way(client.place, { to: mac, destination: addresses[version] })),
    backends.map(({ addresses }) =>
      way({ port: 'host link' }, { from: HOST, destination: addresses[version] }),
    ),
  ];

  const error = Uint8Array.of(version === 4 ? 3 : 1, 4);
  return [SYN, SYN, SYN, ACK].flatMap((flags) => {
    const answer: SeedStep<Kind> = dice.oneIn(5) ? ['error', 0, error] : ['reply', flags | ACK];
    return dice.pick(ways).flatMap((connection) => [packetOf(connection, flags), answer]);
  });
}

/** Connections that begin before a change of the tables, and continue after it. */
function acrossChange(dice: Dice, change: number): Steps {
  const routes = ['service', 'service', 'published port', 'to a peer', 'from a peer'] as const;
  const connections = routes.map((route) => newConnection(dice, [route]));
  const round = (flags: number): Steps =>
    connections.flatMap((connection): Steps => [packetOf(connection, flags), ['reply', flags | ACK]]);
  return [...round(SYN), ['change', change, Uint8Array.of(dice.roll(4))], ...round(ACK)];
}
