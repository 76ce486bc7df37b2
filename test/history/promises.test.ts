/** The promises hold in the recorded histories, and in a few random ones. The soak suite has thousands. */
import t from 'tap';
import { testSeed } from '../seed.ts';
import { campaign } from './campaign.ts';
import { CASES } from './cases.ts';
import { generate } from './generator.ts';
import { runHistory, shrink } from './history.ts';
import { loadProgram } from './program.ts';

const program = await loadProgram();
const programOf = () => program;

for (const [title, , history] of CASES)
  await t.test(title, async (test) => test.error(await runHistory(history, { programOf })));

await t.test(
  'of four hosts, the one without a range may refuse a container while it is alone',
  async (test) => {
    const lines: string[] = [];
    const history =
      'cluster 1 a b c e; create a red; wait 12; cut b; cut c; cut e; wait 110; run b red box1; run c red box2; run e red box3';
    test.error(await runHistory(history, { programOf, trace: (line) => lines.push(line) }));
    test.equal(lines.filter((line) => line.includes('no address for network')).length, 1);
  },
);

await t.test('one history always has the same trace', async (test) => {
  const traces: string[][] = [[], []];
  for (const lines of traces) {
    const trace = (line: string) => lines.push(line.replaceAll(/history-\w+/g, ''));
    await runHistory(generate(3), { programOf, trace });
  }
  test.ok(traces[0]!.length > 50);
  test.strictSame(traces[1], traces[0]);
});

await t.test('a failure shrinks to the steps and hosts that cause it', async (test) => {
  const history = 'cluster 1 a b; create a red; explode a; restart a';
  const failure = await runHistory(history, { programOf });
  test.equal((await shrink(history, failure!, { programOf }))[0], 'cluster 1 a; explode a');
});

campaign(testSeed(), 8);
