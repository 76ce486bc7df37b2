/** The kernel's boot ID, which tells the state of this boot from that of an earlier one: random(4). */
import { readFileSync } from 'node:fs';

/** A UUID; empty if /proc does not have it. */
export function bootId(): string {
  try {
    return readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim();
  } catch {
    return '';
  }
}
