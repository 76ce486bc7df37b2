/** The commands that the main thread may send between two packets. */
import { ip, mac } from '../../model/bytes.ts';
import { Dice } from '../../model/dice.ts';
import {
  BACKENDS,
  ENCRYPTED,
  LOCAL_STATIONS,
  MAIN,
  STATIONS,
  VERSIONS,
  peerAddressOf,
  putServices,
  vniOf,
} from '../../model/fast-path/topology.ts';
import type { Change } from '../../model/fast-path/topology.ts';
import type { Harness } from '../../model/harness.ts';
import { SENDERS, TOPOLOGY, WORKER_PEER } from './host.ts';

/** The changes that the differential test does not make. The number selects a peer, a port or a backend. */
export const FURTHER_CHANGES: readonly ((h: Harness, number: number) => void)[] = [
  (h, peer) => h.command('SESSION_DEL', { a: peer }),
  (h) => SENDERS.forEach((_, session) => h.command('SESSION_DEL', { a: session })),
  (h) => h.command('SESSION_LIMIT', { a: WORKER_PEER, flags: 1 }),
  (h, peer) => h.command('PEER_DEL', { a: peer }),
  (h, peer) => h.peer(peer, peerAddressOf(peer, 4), 100),
  (h, peer) => h.command('FLOOD_DEL', { a: MAIN, b: peer }),
  (h) => h.network(ENCRYPTED, vniOf(ENCRYPTED)),
  (h) => h.encryptedNetwork(MAIN, vniOf(MAIN)),
  (h, port) => h.command('ANNOUNCE', { a: port, ...addressOf(port) }),
  (h, port) => h.command('SOLICIT', { a: MAIN, ...addressOf(port) }),
  (h, backend) => VERSIONS.forEach((version) => putServices(h, version, backend % BACKENDS.length)),
  (h) => STATIONS.forEach((station) => h.command('FDB_DEL', { a: station.network, mac: mac(station.mac) })),
  (h) => h.command('CONFIG', { a: h.constant('CONFIG_STARTING'), b: 1 }),
  (h) => h.command('CONFIG', { a: h.constant('CONFIG_RELAY_PPS'), b: 0 }),
  (h) => h.command('CACHE_START', { a: 0 }),
  (h) => h.command('CACHE_FLUSH'),
];

/** A choice beyond FURTHER_CHANGES seeds a change of the differential test. */
export function changeOf(choice: number, number: number): Change {
  const further = FURTHER_CHANGES[choice];
  if (further !== undefined) return (h) => further(h, number % SENDERS.length);
  return TOPOLOGY.randomChange(new Dice(choice * 256 + number));
}

function addressOf(port: number): { ip: Uint8Array; mac: Uint8Array } {
  const station = LOCAL_STATIONS[port]!;
  return { ip: ip(station.addresses[port % 2 === 0 ? 4 : 6]), mac: mac(station.mac) };
}
