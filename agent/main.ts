#!/usr/bin/env node
/** The one binary: `overlayd run` is the daemon, every other verb talks to it. */
import { platformProblem } from './base/platform.ts';
import { keepHeapSmall } from './base/small-heap.ts';

const STRAGGLERS_MS = 1_000;

const problem = platformProblem();
if (problem !== undefined) {
  process.stderr.write(`overlayd: ${problem}\n`);
  process.exitCode = 1;
} else {
  // A reader that has seen enough (`overlayd fdb | head`) is no error.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error;
  });
  if (process.argv[2] === 'run') keepHeapSmall();
  // Only now: these load the FFI, and need more than an older Node.js has.
  const { processContext } = await import('./cli/context.ts');
  const { runCli } = await import('./program.ts');
  process.exitCode = await runCli(process.argv.slice(2), processContext());
  // Output is flushed by a natural end; a handle that somebody forgot must not keep the process for ever.
  setTimeout(() => process.exit(), STRAGGLERS_MS).unref();
}
