/**
 * Bundles the daemon into a few files that replace its entry points, so that it starts faster and needs less memory. The modules from tsc remain beside
 * them, and tests import those.
 */
import { chmodSync, rmSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';

process.chdir(fileURLToPath(new URL('..', import.meta.url)));
rmSync('build/agent/chunks', { recursive: true, force: true });
await build({
  entryPoints: ['agent/main.ts', 'agent/datapath/dataplane/worker.ts', 'agent/overlay/ports/proxy-worker.ts'],
  outdir: 'build',
  outbase: '.',
  chunkNames: 'agent/chunks/[name]-[hash]',
  bundle: true,
  splitting: true,
  format: 'esm',
  platform: 'node',
  target: 'node20.18',
  packages: 'external',
  // V8 keeps the source text in memory, with two bytes per character if any comment contains a character such as →.
  minifyWhitespace: true,
  lineLimit: 120,
  sourcemap: true,
  logLevel: 'warning',
});
chmodSync('build/agent/main.js', 0o755);
