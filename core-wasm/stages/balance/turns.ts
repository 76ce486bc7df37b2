/**
 * Lets the backends of a virtual IP take turns with the TCP connections of a container. Each client has a
 * counter for each port of a service, which the eBPF programs advance too. The counters are a hash table
 * without keys, so two clients may share one.
 *
 * The backends that take turns have positions from 0, in the order of the service's list. These are the
 * backends that are not draining, and spare ones only if there are no others.
 */
import { hash, hashMore } from '../../memory/bytes';
import { TURN_BASE } from '../../memory/layout';
import {
  backendHasRefused,
  backendHigh,
  backendIsDraining,
  backendIsSpare,
  backendLow,
  backendPort,
  firstBackend,
  nextBackend,
} from '../../tables/backend';
import { balancedBackendIs } from '../../tables/balanced';
import { TURNS, TURN_SIZE } from '../../tables/flow-cache/layout';
import { Packet } from '../parse/packet';

/** The index of the client's counter. */
export function turnSlotOf(packet: Packet, service: usize): u32 {
  const tuple = packet.tuple;
  const target = hash(((service as u64) << 16) | ((tuple.ports >> 16) as u64));
  return ((hashMore(hashMore(target, tuple.sourceHigh), tuple.sourceLow) >> 40) as u32) & (TURNS - 1);
}

/** Returns the backend whose turn it is, and passes the turn on. Returns 0 if the backends take no turns. */
export function takeTurn(packet: Packet, service: usize): usize {
  const count = turnCount(packet, service);
  if (!count) return 0;

  // With the slot in the sum, the first connections of different clients go to different backends.
  const slot = turnSlotOf(packet, service);
  const turn = atomic.add<u64>(TURN_BASE + slot * TURN_SIZE, 1);
  let position = ((turn + (slot as u64)) % (count as u64)) as u32;

  const isSpare = usesSpares(service);
  for (let backend = firstBackend(service); backend; backend = nextBackend(backend)) {
    if (takesTurns(backend, isSpare) && position-- == 0) return backend;
  }
  return 0;
}

/** The number of positions. It is 0 while one of their backends counts as refusing. */
export function turnCount(packet: Packet, service: usize): u32 {
  const isSpare = usesSpares(service);
  let count: u32 = 0;

  for (let backend = firstBackend(service); backend; backend = nextBackend(backend)) {
    if (!takesTurns(backend, isSpare)) continue;
    if (backendHasRefused(backend, targetPort(packet, backend))) return 0;
    count++;
  }
  return count;
}

/** The position of the connection's backend, or -1. */
export function positionOf(service: usize, row: usize): i32 {
  const isSpare = usesSpares(service);
  let position = 0;

  for (let backend = firstBackend(service); backend; backend = nextBackend(backend)) {
    if (!takesTurns(backend, isSpare)) continue;
    if (balancedBackendIs(row, backendHigh(backend), backendLow(backend))) return position;
    position++;
  }
  return -1;
}

function takesTurns(backend: usize, isSpare: bool): bool {
  return !backendIsDraining(backend) && backendIsSpare(backend) == isSpare;
}

function usesSpares(service: usize): bool {
  for (let backend = firstBackend(service); backend; backend = nextBackend(backend)) {
    if (takesTurns(backend, false)) return false;
  }
  return true;
}

/**
 * The destination port after DNAT, in network byte order. A backend without a port of its own keeps the port
 * that the client used.
 */
export function targetPort(packet: Packet, backend: usize): u32 {
  return backendPort(backend) ? backendPort(backend) : packet.tuple.ports >> 16;
}
