/**
 * A daemon preloads this module. SIGUSR2 starts V8's profiler on its main thread, and the next SIGUSR2 writes
 * the profile to the file that BENCH_PROFILE names.
 */
import { renameSync, writeFileSync } from 'node:fs';
import { Session } from 'node:inspector';
import { isMainThread } from 'node:worker_threads';

const file = process.env['BENCH_PROFILE'];
if (isMainThread && file !== undefined) {
  delete process.env['NODE_OPTIONS'];
  const session = new Session();
  session.connect();
  session.post('Profiler.enable');
  let isRunning = false;
  process.on('SIGUSR2', () => {
    isRunning = !isRunning;
    if (isRunning) return session.post('Profiler.start');
    session.post('Profiler.stop', (_error, { profile }) => {
      writeFileSync(`${file}.part`, JSON.stringify(profile));
      renameSync(`${file}.part`, file);
    });
  });
}
