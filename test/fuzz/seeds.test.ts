/** Runs every fuzz target on its seeds, without the fuzzer and without limits of time or memory. */
import t from 'tap';
import { TARGET_NAMES, importTarget } from './catalogue.ts';

t.setTimeout(600_000);

for (const name of TARGET_NAMES)
  await t.test(`the target "${name}" passes on its seeds`, async (t) => {
    const module = await importTarget(name);
    const target = await module.open();
    const seeds = target.seeds();

    t.ok(seeds.length > 10, `${seeds.length} seeds`);
    for (const [index, seed] of seeds.entries())
      await t.resolves(async () => target.run(seed), `seed ${index}`);
  });
