/**
 * Compiles the daemon into few files, in the place of its entry points: it starts in less time, and takes less memory. The modules
 * that tsc has made stay beside them; tests import these.
 */
import { chmodSync, rmSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
rmSync('build/agent/chunks', { recursive: true, force: true });
await build({
  entryPoints: ['agent/main.ts', 'agent/dataplane/worker.ts', 'agent/ports/proxy-worker.ts'],
  outdir: 'build',
  outbase: '.',
  chunkNames: 'agent/chunks/[name]-[hash]',
  bundle: true,
  splitting: true,
  format: 'esm',
  platform: 'node',
  target: 'node20.18',
  packages: 'external',
  // V8 keeps the text in memory, and with two bytes a character if one comment has a sign such as →.
  minifyWhitespace: true,
  lineLimit: 120,
  sourcemap: true,
  logLevel: 'warning',
});
chmodSync('build/agent/main.js', 0o755);
