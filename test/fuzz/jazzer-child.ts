/**
 * The module that Jazzer.js loads. It opens the target that main.ts names in the environment, writes the
 * seeds into the corpus, and exports the function that gets each input.
 */
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { transformSync } from 'esbuild';
import type { Plugin } from 'esbuild';
import { TARGETS, bundlerPlugins, importTarget } from './catalogue.ts';
import type { OwnCoverage, Target, TargetModule, TargetName, TargetSpec } from './catalogue.ts';
import { withLimits } from './limits.ts';

/** The part of @jazzer.js/instrumentor that this file uses. */
interface InstrumentorModule {
  readonly Instrumentor: new (
    includes: readonly string[],
    excludes: readonly string[],
    customHooks: readonly string[],
    collectsCoverage: boolean,
  ) => { instrument(code: string, path: string): { readonly code: string } };
}

/** The part of the global `Fuzzer` of Jazzer.js that this file uses. */
interface Fuzzer {
  readonly coverageTracker: { createModuleCounters(size: number): Uint8Array };
}

/** Istanbul's counters of statements, branches and functions, by file. */
type Coverage = Record<string, Record<'s' | 'b' | 'f', object>>;

const name = process.env['OVERLAYD_FUZZ_TARGET'] as TargetName;
const corpus = process.env['OVERLAYD_FUZZ_CORPUS']!;
const coverageDirectory = process.env['OVERLAYD_FUZZ_COVERAGE']!;
const spec: TargetSpec = TARGETS[name];

function instrumenting(): Plugin {
  const requireOfJazzer = createRequire(process.argv[1]!);
  const { Instrumentor } = requireOfJazzer('@jazzer.js/instrumentor') as InstrumentorModule;
  const instrumentor = new Instrumentor(spec.covers, [], [], true);

  return {
    name: 'instrumentation',
    setup(bundler) {
      bundler.onLoad({ filter: /\.ts$/, namespace: 'file' }, ({ path }) => {
        if (!spec.covers.some((start) => path.includes(start))) return undefined;

        const { code } = transformSync(readFileSync(path, 'utf8'), { loader: 'ts' });
        return { contents: instrumentor.instrument(code, path).code };
      });
    },
  };
}

/** Code that only the preparation and the builders of seeds run must not count as covered. */
async function openUncounted(module: TargetModule): Promise<Target> {
  const { __coverage__: coverage = {} } = globalThis as { __coverage__?: Coverage };
  const before = structuredClone(coverage);

  const target = await module.open();
  for (const seed of target.seeds())
    writeFileSync(join(corpus, createHash('sha1').update(seed).digest('hex')), seed);

  for (const [path, { s, b, f }] of Object.entries(before)) Object.assign(coverage[path]!, { s, b, f });
  return target;
}

/** Gives the fuzzer the target's own counters after each input, and writes their report at the end. */
function withOwnCoverage(runInput: Target['run'], coverage: readonly OwnCoverage[]): Target['run'] {
  const { coverageTracker } = (globalThis as unknown as { Fuzzer: Fuzzer }).Fuzzer;
  const registered = coverage.map(({ counters }) => coverageTracker.createModuleCounters(counters.length));

  process.on('exit', () => {
    const summary = { total: { branches: coverage[0]!.share() } };
    writeFileSync(join(coverageDirectory, 'coverage-summary.json'), JSON.stringify(summary));
    writeFileSync(join(coverageDirectory, 'not-taken.txt'), coverage[0]!.details());
  });

  return (input) => {
    void runInput(input);
    for (const [index, { counters }] of coverage.entries()) registered[index]!.set(counters);
  };
}

bundlerPlugins.push(instrumenting());
const opened = await openUncounted(await importTarget(name));
const limited = withLimits(opened, spec);
const run = opened.ownCoverage === undefined ? limited : withOwnCoverage(limited, opened.ownCoverage);

/** Node.js would end the process for these errors, and the fuzzer would not save the input. */
const uncaught: unknown[] = [];
process.on('uncaughtException', (error) => uncaught.push(error));

async function runAsync(input: Uint8Array): Promise<void> {
  await run(input);
  await new Promise(setImmediate);
  if (uncaught.length > 0) throw uncaught[0];
}

export const fuzz: Target['run'] = spec.isAsync ? runAsync : run;
