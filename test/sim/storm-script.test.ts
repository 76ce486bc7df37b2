import * as fc from 'fast-check';
import t from 'tap';
import { testSeed } from '../seed.ts';
import { FAULT_NAMES } from './faults.ts';
import type { Step } from './faults.ts';
import { runStorm } from './storm.ts';
import type { StormResult } from './storm.ts';
import { sayStorm } from './storm-suite.ts';

/** Scripts of faults that fast-check makes, and makes shorter when one fails. */
const STORM_MS = 40_000;
const CALM_MS = 90_000;
t.setTimeout(1_800_000);

const step: fc.Arbitrary<Step> = fc.record({
  atMs: fc.integer({ min: 0, max: STORM_MS }),
  fault: fc.constantFrom(...FAULT_NAMES),
  lastsMs: fc.integer({ min: 1, max: 25_000 }),
  dice: fc.nat(),
});
const scripts = fc.array(step, { maxLength: 12 });

function stormOf(script: readonly Step[], seed: number, hosts: number, isEncrypted: boolean): StormResult {
  const minutes = (10_000 + STORM_MS + CALM_MS) / 60_000;
  return runStorm({
    seed,
    hosts,
    minutes,
    calmMs: CALM_MS,
    encrypt: isEncrypted ? 'cheap' : 'none',
    script,
  });
}

void t.test('after any script all agree again, and nothing was ever wrong', async (test) => {
  const property = fc.property(scripts, fc.nat(1000), fc.boolean(), (script, seed, isEncrypted) => {
    const result = stormOf(script, seed, 6, isEncrypted);
    if (result.problem !== undefined) throw new Error(sayStorm(seed, result));
  });
  await test.resolves(fc.assert(property, { numRuns: 25, seed: testSeed(7) }));
});

void t.test('a script that fails is made as short as can be', async (test) => {
  // Stands in for a defect: it shows whenever somebody restarts.
  const isBad = ({ fault }: Step): boolean => fault === 'crash';
  let shrunk: Step[] = [];
  const property = fc.property(scripts, (script) => {
    if (script.some(isBad)) shrunk = script;
    return !script.some(isBad);
  });
  await test.rejects(fc.assert(property, { numRuns: 200, seed: testSeed() }));
  test.equal(shrunk.length, 1);
  test.match(shrunk[0], { fault: 'crash', atMs: 0, lastsMs: 1 });
});
