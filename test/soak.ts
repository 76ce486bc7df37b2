/**
 * Assertions that only `npm run test:soak` checks: bounds on time and memory, and statistical claims.
 *
 * A busy machine can break any of them, so they must not gate a change. The soak suite runs every test file that imports
 * this module, with OVERLAYD_SOAK=1. Other runs print the measured value as a comment.
 */
import type { Test } from 'tap';

export const IS_SOAK = process.env['OVERLAYD_SOAK'] === '1';

/** Asserts `holds` in the soak suite. Put the measured value in `message`. */
export function soakOk(t: Test, holds: boolean, message: string): void {
  if (IS_SOAK) t.ok(holds, message);
  else t.comment(`${holds ? 'within' : 'outside'} the soak suite's bound: ${message}`);
}
