#!/usr/bin/env node
/** The entry point of the program: `overlayd run` is the daemon, and the other commands are its clients. */
import { platformProblem } from './platform/base/platform.ts';
import { keepHeapSmall } from './platform/base/small-heap.ts';

const STRAGGLERS_MS = 1_000;

const problem = platformProblem();
if (problem !== undefined) {
  process.stderr.write(`overlayd: ${problem}\n`);
  process.exitCode = 1;
} else {
  // A reader that closes the pipe early (`overlayd fdb | head`) is not an error.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error;
  });
  if (process.argv[2] === 'run') keepHeapSmall();
  // These modules are imported after the platform check, because they load the FFI and fail on an older Node.js.
  const { processContext } = await import('./platform/cli/context.ts');
  const { runCli } = await import('./program.ts');
  process.exitCode = await runCli(process.argv.slice(2), processContext());
  // The process exits by itself, which flushes its output. This timer only prevents a leaked handle from keeping it alive.
  setTimeout(() => process.exit(), STRAGGLERS_MS).unref();
}
