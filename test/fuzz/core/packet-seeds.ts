/** The seeds that are no connections: discovery, control messages, floods, and the saved packets. */
import { readFileSync } from 'node:fs';
import { PROGRAM_ROOT } from '../../../agent/platform/base/program-root.ts';
import { probeRequest } from '../../../proto/fast-path/frames.ts';
import type { Version } from '../../model/balanced.ts';
import { concat, u32 } from '../../model/bytes.ts';
import { BROADCAST, MAC_A, MAC_B, arp, icmp, ndp, pattern, tcp, udp } from '../../model/frame.ts';
import { vxlan } from '../../model/harness.ts';
import { HOST, ROUTER } from '../../model/router.ts';
import {
  CONTAINERS,
  LOCAL_STATIONS,
  OUTSIDE,
  REMOTE_STATIONS,
  ROUTED,
  SERVICE,
  VERSIONS,
  addressesOf,
} from '../../model/fast-path/topology.ts';
import type { Station } from '../../model/fast-path/topology.ts';
import { superFrameOf } from '../../model/fast-path/traffic.ts';
import { chunksOf } from '../script.ts';
import type { SeedStep } from '../script.ts';
import { OPEN, OPEN_GATEWAY, RELAYED_PEER, SENDERS, sessionIndexOf } from './host.ts';
import { FROM_RELAY, TO_RELAY } from './secrecy.ts';
import { arrival, punted } from './seed-steps.ts';
import type { Steps } from './seed-steps.ts';
import { KEEPS_CHECKSUMS, KEEPS_LENGTHS, TAPS, relayHeader } from './steps.ts';
import type { Kind } from './steps.ts';

const UNCHANGED = KEEPS_LENGTHS | KEEPS_CHECKSUMS;

export function packetSeeds(): Steps[] {
  return [
    ...[...LOCAL_STATIONS, ...REMOTE_STATIONS].map(discovery),
    ...VERSIONS.map(usersRouter),
    ...VERSIONS.map(errorsInBacklog),
    ...SENDERS.map((_, sender) => controlMessages(sender)),
    ...savedPackets(),
  ];
}

/** These fill the queues to the peers and, with many ports, the queue to the TAPs. */
export function floodSeeds(): Steps[] {
  const ends = { version: 4, from: MAC_A, to: BROADCAST } as const;
  const senders = [
    { place: { port: OPEN.port }, ends },
    ...[0, 4].map((port) => {
      const { place, mac: from, addresses } = CONTAINERS[port]!;
      return { place, ends: { ...ends, from, source: addresses[4] } };
    }),
  ];

  const superFrames = senders.map((sender): Steps => {
    const { place, frame, vnet } = superFrameOf({ kind: 'flood', isTcp: true, ...sender }, 32, 8);
    return [arrival(place, frame, vnet), ['grow', 250], ['repeat', 1]];
  });
  const broadcast = vxlan(OPEN.vni, udp({ ...ends, payload: pattern(8) }).frame);
  return [
    ...superFrames,
    [
      ['datagram', 0, broadcast],
      ['repeat', 255],
    ],
  ];
}

/** So many packets for an unused address that the later ones wait in the backlog before they get an error. */
function errorsInBacklog(version: Version): Steps {
  const ends = { version, from: HOST, to: ROUTER, source: OUTSIDE[version] };
  const { frame } = tcp({ ...ends, destination: addressesOf(ROUTED, 99)[version], payload: pattern(48) });
  return [arrival({ port: 'host link' }, frame), ['repeat', 140]];
}

/** The gateway's address is vacant, until a router of the user takes it. */
function usersRouter(version: Version): Steps {
  const [container, router] = [{ port: OPEN.port }, { port: OPEN.portWithoutOffloads }];
  const gateway = OPEN_GATEWAY[version];
  const [source, destination] = version === 4 ? ['10.42.0.1', '192.0.2.80'] : ['fd00::1', '2001:db8::80'];
  const outbound = arrival(
    container,
    udp({ version, to: ROUTER, source, destination, payload: pattern(8) }).frame,
  );

  const question =
    version === 4
      ? arp({ senderIp: source, targetIp: gateway })
      : ndp({ to: '33:33:ff:00:00:fe', source, destination: 'ff02::1:ff00:fe', type: 135, target: gateway });
  const answer =
    version === 4
      ? arp({ from: MAC_B, to: MAC_A, operation: 2, senderIp: gateway, targetIp: source })
      : ndp({
          from: MAC_B,
          to: MAC_A,
          source: gateway,
          destination: source,
          type: 136,
          target: gateway,
          option: MAC_B,
        });

  const vacant: Steps = [arrival(container, question), ['wait', 3], arrival(container, question), outbound];
  const inUse: Steps = [['hit'], ['wait', 4]];
  return [...vacant, ...inUse, arrival(router, answer), outbound, ...inUse, outbound];
}

/** A station asks for a container, the gateway, a service and an unused address, and announces itself. */
function discovery({ place, network, mac: from, addresses }: Station): Steps {
  const targets = [...[11, 30, 1, 99].map((host) => addressesOf(network, host)), SERVICE];
  const ask = (target: string, version: Version): Uint8Array => {
    if (version === 4) return arp({ from, senderIp: addresses[4], targetIp: target });
    const ends = { from, to: '33:33:ff:00:00:01', source: addresses[6], destination: 'ff02::1:ff00:1' };
    return ndp({ ...ends, type: 135, target, option: from });
  };
  const toRouter = { from, to: ROUTER, source: addresses[6], destination: 'fe80::4f:56ff:fe00:1' };
  const toAll = { ...toRouter, to: '33:33:00:00:00:01', destination: 'ff02::1', hopLimit: 255 };

  return [
    ...VERSIONS.flatMap((version) => targets.map((target) => ask(target[version], version))),
    arp({ from, to: ROUTER, operation: 2, senderIp: addresses[4], targetIp: addressesOf(network, 1)[4] }),
    ndp({ ...toRouter, type: 136, flags: 0x6000_0000, target: addresses[6], option: from }),
    ...[134, 143].map((type) => icmp({ ...toAll, version: 6, type, payload: pattern(8) })),
  ].map((frame) => arrival(place, frame));
}

/** Handshakes, keepalives, probes, and datagrams to and from a relay. */
function controlMessages(sender: number): Steps {
  const message = (type: number): Uint8Array =>
    concat(Uint8Array.of(type, 0, 0, 0), u32(sessionIndexOf(1)), new Uint8Array(32));
  const request = probeRequest('192.0.2.99', 80, 1);

  const datagrams = [
    ...[1, 2, 4, 5, 6, 16, 0x20].map(message),
    ...[0, 4, 8].map((type) => concat(relayHeader(TO_RELAY | type, 1), message(1))),
    concat(relayHeader(FROM_RELAY, RELAYED_PEER), message(1)),
  ];
  return [
    ...datagrams.map((datagram): SeedStep<Kind> => ['datagram', sender, datagram]),
    punted(sender, 0, request),
    ['grow', sender * 6],
    punted(sender, 0, request.with(5, 2)),
  ];
}

/** A line of these files has a name, for a datagram the size that UDP_GRO reports, and the bytes. */
function savedPackets(): Steps[] {
  const linesOf = (file: string): string[][] =>
    readFileSync(new URL(`test/golden/core-corpus/${file}`, PROGRAM_ROOT), 'utf8')
      .trimEnd()
      .split('\n')
      .map((line) => line.split(' '));

  const frames = linesOf('tap.txt').map(([, hex = '']): Steps => [
    ['frame', TAPS.indexOf(OPEN.port) | UNCHANGED, Buffer.from(hex, 'hex')],
  ]);
  const runs = linesOf('tunnel.txt').map(([, size, hex = ''], index): Steps =>
    Array.from(chunksOf(Buffer.from(hex, 'hex'), Number(size)), (datagram) => [
      'datagram',
      (index % 3) | UNCHANGED,
      datagram,
    ]),
  );
  return [...frames, ...runs];
}
