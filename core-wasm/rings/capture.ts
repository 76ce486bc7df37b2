/**
 * The packet capture ring: passes the start of each received frame, unmodified and with its drop reason, to
 * the main thread. It has one producer and one consumer. Frames are lost when the consumer is too slow.
 *
 *   u32 time in milliseconds @0 · u32 frame length @4 · u16 captured length @8 · u16 drop reason or 0 @10 ·
 *   u16 network @12 u8 1 if the frame came from another host @14 · frame @16
 */
import { nowMs } from '../memory/config';
import {
  CAPTURE_HEAD,
  CAPTURE_LOST,
  CAPTURE_RING,
  CAPTURE_SIZE,
  CAPTURE_SLOTS,
  CAPTURE_TAIL,
  STATE_CAPTURE,
} from '../memory/layout';

const FRAME: u32 = 16;
const ANY: u32 = 1;
const FIRST_NETWORK: u32 = 2;

export function isCapturing(): bool {
  return load<u32>(STATE_CAPTURE) != 0;
}

/**
 * Copies a frame before it is modified. Returns the slot for `captureCommit`, or 0 if the network is not
 * being captured or the ring is full.
 */
export function capture(network: u32, isFromPeer: bool, frame: usize, length: u32): usize {
  const wanted = load<u32>(STATE_CAPTURE);
  if (wanted != ANY && wanted != network + FIRST_NETWORK) return 0;
  const head = load<u32>(CAPTURE_HEAD);
  if (head - atomic.load<u32>(CAPTURE_TAIL) >= CAPTURE_SLOTS) {
    store<u32>(CAPTURE_LOST, load<u32>(CAPTURE_LOST) + 1);
    return 0;
  }
  const slot: usize = CAPTURE_RING + (head & (CAPTURE_SLOTS - 1)) * CAPTURE_SIZE;
  const bytes = min(length, CAPTURE_SIZE - FRAME);
  store<u32>(slot, nowMs());
  store<u32>(slot, length, 4);
  store<u16>(slot, bytes as u16, 8);
  store<u16>(slot, network as u16, 12);
  store<u8>(slot, isFromPeer ? 1 : 0, 14);
  memory.copy(slot + FRAME, frame, bytes);
  return slot;
}

/** Records the frame's drop reason (0 if it was forwarded) and publishes the slot to the consumer. */
export function captureCommit(slot: usize, reason: u32): void {
  store<u16>(slot, reason as u16, 10);
  atomic.store<u32>(CAPTURE_HEAD, load<u32>(CAPTURE_HEAD) + 1);
}
