/**
 * Bundles the daemon's source with the substitutes in place of what they replace. No global of the test's
 * own process changes, and the source of a release can run beside the current one.
 */
import { readFileSync, realpathSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join, relative, resolve } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { compileFunction } from 'node:vm';
import { build } from 'esbuild';
import type { Plugin } from 'esbuild';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { ready } from '../../agent/platform/crypto/ed25519.ts';
import type * as Layers from './layers.ts';
import { current } from './process.ts';
import { GLOBALS, MODULES } from './substitutes.ts';

export type Program = typeof Layers;

const ROOT = fileURLToPath(PROGRAM_ROOT);
const require = createRequire(import.meta.url);

/** For a simulation that runs more of the daemon than the histories do. */
export interface Variant {
  /** Replaces the substitutes. */
  readonly modules?: typeof MODULES;
  /** Further lines of layers.ts. */
  readonly exports?: string;
}

/** `root` is a checkout. The fuzzer gives a plugin that instruments the files. */
export async function loadProgram(
  root = ROOT,
  plugins: readonly Plugin[] = [],
  { modules = MODULES, exports = '' }: Variant = {},
): Promise<Program> {
  const layers = readFileSync(join(ROOT, 'test/history/layers.ts'), 'utf8') + exports;

  const { outputFiles } = await build({
    stdin: { contents: layers.replaceAll('../../', './'), resolveDir: realpathSync(root) },
    define: {
      'process.env.OVD_AUDIT_SECONDS': '"10"',
      'import.meta.url': JSON.stringify(pathToFileURL(join(root, 'package.json'))),
    },
    plugins: [substituting(realpathSync(join(root, 'agent')), modules), ...plugins],
    bundle: true,
    packages: 'external',
    platform: 'node',
    format: 'cjs',
    write: false,
  });
  const module = { exports: {} as Program };
  const scope = {
    ...GLOBALS,
    MODULES: modules,
    module,
    require: (name: string): unknown =>
      name in modules ? { ...require(name), ...modules[name] } : require(name),
  };
  const source = `'use strict';${outputFiles[0]!.text}`;
  compileFunction(source, Object.keys(scope), { filename: 'daemon' })(...Object.values(scope));
  await Promise.all([module.exports.ready, ready]);

  module.exports.taskFailures.watch((error) => current.fail(error));
  return module.exports;
}

function substituting(agent: string, modules: typeof MODULES): Plugin {
  return {
    name: 'substitutes',
    setup(bundler) {
      bundler.onResolve({ filter: /^\./ }, ({ path, resolveDir }) => {
        const name = relative(agent, resolve(resolveDir, path)).replace(/\.ts$/, '');
        return name in modules ? { path: name, namespace: 'substitute' } : undefined;
      });
      bundler.onLoad({ filter: /./, namespace: 'substitute' }, ({ path }) => ({
        resolveDir: agent,
        contents: `
          export * from ${JSON.stringify(join(agent, `${path}.ts`))};
          export const { ${Object.keys(modules[path]!).join()} } = MODULES['${path}'];`,
      }));
    },
  };
}
