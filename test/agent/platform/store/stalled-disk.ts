/** A daemon's writer on a disk that a test can stall. */
import promises from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import type { Test } from 'tap';
import { BackgroundWriter } from '../../../../agent/platform/store/state-writer.ts';

export function writerFor(t: Test, directory: string): BackgroundWriter {
  const writer = new BackgroundWriter(directory);
  t.teardown(() => writer.close());
  return writer;
}

/** Holds the next call of this kind in the background. As in the thread pool, it cannot be cancelled. */
export function stallNext(call: 'open' | 'rename'): { reached: Promise<void>; release: () => void } {
  const real = promises[call] as (...values: unknown[]) => Promise<unknown>;
  const use = (substitute: typeof real): void => {
    Object.assign(promises, { [call]: substitute });
    syncBuiltinESMExports();
  };

  let release!: () => void;
  const released = new Promise<void>((resolve) => (release = resolve));
  const reached = new Promise<void>((resolve) =>
    use(async (...values) => {
      use(real);
      resolve();
      await released;
      return real(...values);
    }),
  );
  return { reached, release };
}
