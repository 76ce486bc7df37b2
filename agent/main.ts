#!/usr/bin/env node
/** The one binary: `overlayd run` is the daemon, every other verb talks to it. */
import { keepHeapSmall } from './base/small-heap.ts';
import { NODE_NEEDED } from './base/version.ts';

const STRAGGLERS_MS = 1_000;

if (NODE_NEEDED.localeCompare(process.versions.node, 'en', { numeric: true }) > 0) {
  process.stderr.write(
    `overlayd: needs Node.js ${NODE_NEEDED} or newer; ${process.execPath} is ${process.versions.node}\n`,
  );
  process.exitCode = 1;
} else {
  // A reader that has seen enough (`overlayd fdb | head`) is no error.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error;
  });
  if (process.argv[2] === 'run') keepHeapSmall();
  // Only now: an older Node does not have all that these import.
  const { processContext } = await import('./cli/context.ts');
  const { runCli } = await import('./program.ts');
  process.exitCode = await runCli(process.argv.slice(2), processContext());
  // Output is flushed by a natural end; a handle that somebody forgot must not keep the process for ever.
  setTimeout(() => process.exit(), STRAGGLERS_MS).unref();
}
