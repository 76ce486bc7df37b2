/**
 * The event ring: passes 64-byte records from the core to the main thread. It has one producer and one
 * consumer.
 *
 * When the ring is full, the event is dropped and counted in EVENTS_LOST, and the main thread rescans the
 * tables instead. The head is stored atomically after the record, so a reader that sees the new head also
 * sees the record.
 */
import { EVENT_HEAD, EVENT_RING, EVENT_SIZE, EVENT_SLOTS, EVENT_TAIL, EVENTS_LOST } from '../memory/layout';
import { storeMac } from '../memory/bytes';

export const EVENT_MAC_LEARNED: u32 = 1;
export const EVENT_MAC_EXPIRED: u32 = 2;
export const EVENT_IP_LEARNED: u32 = 3;
export const EVENT_COMMAND_FAILED: u32 = 4;
export const EVENT_SESSION_RECEIVED: u32 = 5;
export const EVENT_PUNTED: u32 = 6;
export const EVENT_REFUSED: u32 = 7;
/** This host has sent frames to other hosts after an idle period. */
export const EVENT_TRAFFIC: u32 = 8;
export const EVENT_IP_CONFIRMED: u32 = 9;
export const EVENT_GATEWAY_CLAIMED: u32 = 10;

/** Appends an event to the ring. `ip` points to a 16-byte address, or is 0. */
export function emit(type: u32, network: u32, port: u32, c: u32, d: u32, mac: u64, ip: usize): void {
  const head = atomic.load<u32>(EVENT_HEAD);
  if (head - atomic.load<u32>(EVENT_TAIL) >= EVENT_SLOTS) {
    atomic.add<u32>(EVENTS_LOST, 1);
    return;
  }
  const at: usize = EVENT_RING + (head & (EVENT_SLOTS - 1)) * EVENT_SIZE;
  store<u32>(at, type);
  store<u32>(at + 4, network);
  store<u32>(at + 8, port);
  store<u32>(at + 12, c);
  storeMac(at + 16, mac);
  store<u16>(at + 22, 0);
  store<u64>(at + 24, ip ? load<u64>(ip) : 0);
  store<u64>(at + 32, ip ? load<u64>(ip + 8) : 0);
  store<u32>(at + 40, d);
  atomic.store<u32>(EVENT_HEAD, head + 1);
}
