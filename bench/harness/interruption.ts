/** A signal to this process ends a bench, which then cleans up. */
import { BenchError } from './errors.ts';

export function abortedBySignals(): AbortSignal {
  const interrupted = new AbortController();
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.on(name, () => interrupted.abort(new BenchError(`ended by ${name}`)));
  return interrupted.signal;
}
