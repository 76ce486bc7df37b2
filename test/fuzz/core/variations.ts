/**
 * Changes single fields of a packet. The start of an input costs as much as dozens of packets, and the fuzzer
 * knows neither the headers nor the host's addresses, so one step tries many such changes.
 */
import { ip, mac } from '../../model/bytes.ts';
import type { Dice } from '../../model/dice.ts';
import { BROADCAST } from '../../model/frame.ts';
import { FROM_PEER, HOST, ROUTER, ROUTER_LINK_LOCAL } from '../../model/router.ts';
import {
  ENCRYPTED,
  MAIN,
  OUTSIDE,
  PUBLISHED,
  ROUTED,
  SERVICE,
  STATIONS,
  addressesOf,
} from '../../model/fast-path/topology.ts';
import type { Addresses } from '../../model/fast-path/topology.ts';
import { addressesIn, ipLayersOf } from './frames.ts';
import {
  ENCRYPTED_SERVICE,
  FURTHER_STATIONS,
  OPEN_GATEWAY,
  OTHER_NETWORK,
  VIA_NO_HOST,
  VIA_THIS_HOST,
} from './host.ts';

/** The headers of a frame, with those of a packet that it quotes. */
const HEADER_BYTES = 112;
/** Limits, protocols and ICMP types. */
const EDGE_VALUES = [0, 0, 1, 1, 2, 3, 4, 5, 6, 8, 17, 43, 44, 51, 58, 60, 0x7f, 0x80, 132, 134, 135, 0xff];

const ALL_STATIONS = [...STATIONS, ...FURTHER_STATIONS];
const MACS = [
  ...ALL_STATIONS.map((station) => station.mac),
  ROUTER,
  HOST,
  FROM_PEER,
  BROADCAST,
  '01:80:c2:00:00:0e',
].map(mac);
const ADDRESSES: readonly Addresses[] = [
  ...ALL_STATIONS.map(({ addresses }) => addresses),
  ...[MAIN, ROUTED, ENCRYPTED, OTHER_NETWORK].flatMap((network) =>
    [1, 99].map((host) => addressesOf(network, host)),
  ),
  OPEN_GATEWAY,
  SERVICE,
  ENCRYPTED_SERVICE,
  PUBLISHED,
  OUTSIDE,
  VIA_THIS_HOST,
  VIA_NO_HOST,
  { 4: '0.0.0.0', 6: '::' },
  { 4: '224.0.0.1', 6: 'ff02::1' },
  { 4: '169.254.0.1', 6: ROUTER_LINK_LOCAL },
];
const ADDRESS_BYTES = {
  4: ADDRESSES.map((each) => ip(each[4]).subarray(12)),
  6: ADDRESSES.map((each) => ip(each[6])),
};

/** A copy with one to three changes. The frame begins at `frameAt`, behind the outer headers. */
export function variationOf(dice: Dice, packet: Uint8Array, frameAt: number): Uint8Array {
  if (packet.length === 0) return packet;

  const headerBytes = Math.min(packet.length, frameAt + HEADER_BYTES);
  const copy = packet.slice(0, dice.oneIn(16) ? dice.roll(headerBytes + 1) : packet.length);
  const frame = copy.subarray(frameAt);

  for (let left = dice.pick([1, 1, 2, 3]); left > 0; left--) {
    const [choice, at] = [dice.roll(8), dice.roll(headerBytes)];
    if (choice < 3) copy[at] = dice.pick(EDGE_VALUES);
    else if (choice < 5) copy[at]! ^= 1 << dice.roll(8);
    else if (choice < 7) replaceAddress(dice, frame);
    else if (frame.length >= 12) frame.set(dice.pick(MACS), dice.pick([0, 6]));
  }
  return copy;
}

function replaceAddress(dice: Dice, frame: Uint8Array): void {
  const layers = ipLayersOf(frame);
  if (layers === undefined) return;

  const address = dice.pick(ADDRESS_BYTES[layers.version]);
  addressesIn(frame, layers).set(address, dice.pick([0, address.length]));
}
