/** Increments the counters (counters.ts) and the drop counters (reason.ts). */
import { COUNTER_BASE, DROP_BASE } from './layout';

/** Adds to a counter. A negative amount reverts an earlier count, for example after a failed send. */
export function count(counter: u32, amount: i32): void {
  const at: usize = COUNTER_BASE + (counter << 3);
  store<i64>(at, load<i64>(at) + (amount as i64));
}

export function countMany(counter: u32, amount: u64): void {
  store<u64>(COUNTER_BASE + (counter << 3), counterValue(counter) + amount);
}

export function counterValue(counter: u32): u64 {
  return load<u64>(COUNTER_BASE + (counter << 3));
}

export function drop(reason: u32): void {
  dropMany(reason, 1);
}

export function dropMany(reason: u32, frames: u32): void {
  const at: usize = DROP_BASE + (reason << 3);
  store<u64>(at, load<u64>(at) + (frames as u64));
}
