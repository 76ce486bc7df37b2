/**
 * Anti-replay windows: record which packet counters each session has received (RFC 6479).
 *
 * A window is a ring of 64-bit words with one bit per counter. When the highest counter advances, the words that it passes are
 * cleared. The usable window is therefore one word smaller than the ring: 16,320 counters. A counter is recorded only after the
 * authentication tag of its datagram has been verified.
 */
import { WINDOW_BASE, WINDOW_BITS } from '../memory/layout';

const WORDS: u64 = (WINDOW_BITS >> 6) as u64;
/** A counter that is at least this far below the highest one is treated as a replay. */
const WINDOW: u64 = (WINDOW_BITS - 64) as u64;

function wordAt(session: u32, counter: u64): usize {
  const word = ((counter >> 6) & (WORDS - 1)) as u32;
  return WINDOW_BASE + session * (WINDOW_BITS >> 3) + (word << 3);
}

/** True if the counter has not been received yet and is not too old. `highest` is the highest counter received so far. */
export function isFresh(session: u32, highest: u64, counter: u64): bool {
  if (counter > highest) return true;
  if (highest - counter >= WINDOW) return false;
  return (load<u64>(wordAt(session, counter)) & ((1 as u64) << (counter & 63))) == 0;
}

/** Marks a fresh counter as received. Returns the new highest counter. */
export function enterCounter(session: u32, highest: u64, counter: u64): u64 {
  if (counter > highest) {
    let passed = (counter >> 6) - (highest >> 6);
    if (passed > WORDS) passed = WORDS;
    for (let i: u64 = 0; i < passed; i++) store<u64>(wordAt(session, counter - (i << 6)), 0);
    highest = counter;
  }
  const at = wordAt(session, counter);
  store<u64>(at, load<u64>(at) | ((1 as u64) << (counter & 63)));
  return highest;
}

export function clearWindow(session: u32): void {
  memory.fill(WINDOW_BASE + session * (WINDOW_BITS >> 3), 0, WINDOW_BITS >> 3);
}
