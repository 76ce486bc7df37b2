/** Runs every fuzz target on its seeds, without the fuzzer and without limits of time or memory. */
import { createHash } from 'node:crypto';
import t from 'tap';
import type { Test } from 'tap';
import { TARGET_NAMES, importTarget } from './catalogue.ts';
import type { OwnCoverage, Target } from './catalogue.ts';

t.setTimeout(600_000);

/** A lower share means that the seeds no longer fit the code, or that a new stage has none. */
const OWN_COVERAGE_MIN = 0.6;

function checkOwnCoverage(t: Test, target: Target, coverage: readonly OwnCoverage[]): void {
  const { covered, total } = coverage[0]!.share();
  t.ok(covered >= OWN_COVERAGE_MIN * total, `the seeds take ${covered} of ${total} branches`);

  const pathOf = (seed: Uint8Array): string => {
    void target.run(seed);
    return coverage.reduce((hash, { counters }) => hash.update(counters), createHash('sha1')).digest('hex');
  };
  const seeds = target.seeds().filter((_, index) => index % 8 === 0);
  const backwards = seeds.toReversed().map(pathOf).toReversed();
  t.strictSame(seeds.map(pathOf), backwards, 'a seed takes the same branches after other seeds');
}

for (const name of TARGET_NAMES)
  await t.test(`the target "${name}" passes on its seeds`, async (t) => {
    const module = await importTarget(name);
    const target = await module.open();
    const seeds = target.seeds();

    t.ok(seeds.length > 10, `${seeds.length} seeds`);
    for (const [index, seed] of seeds.entries())
      await t.resolves(async () => target.run(seed), `seed ${index}`);
    if (target.ownCoverage !== undefined) checkOwnCoverage(t, target, target.ownCoverage);
  });
