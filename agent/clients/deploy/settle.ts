/** Runs the work of several hosts at once, and names the host in an error. */
import { OverlaydError } from '../../platform/base/errors.ts';

/** Like `Promise.all`, but fails only when all work has ended, with the first error in the given order. */
export async function settled<T>(work: Iterable<Promise<T>>): Promise<T[]> {
  return (await Promise.allSettled(work)).map((outcome) => {
    if (outcome.status === 'rejected') throw outcome.reason;
    return outcome.value;
  });
}

/** For a check whose error says "this host". */
export function checkOn(host: string, check: () => void): void {
  try {
    check();
  } catch (error) {
    if (!(error instanceof OverlaydError)) throw error;
    throw error.reworded({ message: error.message.replace('this host', `host ${host}`) });
  }
}
