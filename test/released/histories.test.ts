/** Runs the source of the previous release beside the current one, on the simulator of test/history. */
import { join } from 'node:path';
import t from 'tap';
import { runHistory } from '../history/history.ts';
import { loadProgram } from '../history/program.ts';
import { buildProblem, buildRelease } from './build.ts';
import { PREVIOUS } from './samples.ts';

const skip = buildProblem(PREVIOUS) ?? false;
const loadRelease = () => loadProgram(join(buildRelease(PREVIOUS), '../../..'));

/** Hosts a and p run the release, and the others run the current code. */
const MIXED = {
  'the release proves its membership to a restored host':
    'cluster 1 b; backup b; join b a; create a red; wait 12; restore b',
  'it accepts a revocation that is repeated on the report of an upgraded host':
    'cluster 1 b a c e f; cut c; retire b e; wait 40; retire c b',
  'the release gets the merge of two updates':
    'cluster 1 a b c; create a red mesh=true; run c red box1; wait 12; cut b; update b red mesh=false; update b red guard=strict; update c red policy=deny',
  'its own deny wins against a concurrent update if an upgraded host has it':
    'cluster 1 a b c; create a red mesh=true; run c red box1; wait 12; cut b; update b red mesh=false; update a red policy=deny; wait 12',
  'it can change an option that has a time':
    'cluster 1 a b c; create b red; update b red policy=deny; wait 12; cut c; update a red policy=off',
  'the mark of its rules displaces none of its updates, and protects the other host':
    'cluster 1 a b; create a red policy=labels; run b red box1; rules a red 80; update a red mesh=true; wait 12; cut b; damage b',
  'it merges twins that have different times':
    'cluster 1 a b c; cut c; create b red; update b red policy=deny; create c red; update c red policy=deny; heal; wait 75; update a red mesh=true',
  'it can open a network that has inherited a mode':
    'cluster 1 a b; create b red; update b red policy=deny; rm b red; create b red; wait 12; update a red policy=off',
  'it keeps and announces the port of a network without the option mesh':
    'cluster 1 a b c; create b red; run b red box1; publish b red 80; wait 12; stop b; wait 75; restart c; start b',
  'its use of a network counts while it is absent':
    'cluster 1 a b; create b red; wait 3; run a red box1; wait 12; cut a; restart b; rm b red',
  'workers of both versions follow an encryption in place':
    'cluster 1 a b p y; create b red encrypted=false; run p red box1; run y red box2; wait 12; encrypt b red',
  'each version applies a demotion by the other':
    'cluster 1 a b c p; create a red; create b blue; wait 12; demote a c red; demote b p blue,red',
};

await t.test('the promises hold beside a host of the previous release', { skip }, async (test) => {
  const [released, current] = [await loadRelease(), await loadProgram()];
  const programOf = (host: string) => (host === 'a' || host === 'p' ? released : current);
  for (const [title, history] of Object.entries(MIXED))
    // Until 0.10.0: the release cannot join a new cluster whose network "overlay" is encrypted.
    test.error(await runHistory(history, { programOf, isUnencrypted: true }), title);
});

await t.test('lost encryption is reported beside a host of the previous release', { skip }, async (test) => {
  const [released, current] = [await loadRelease(), await loadProgram()];
  const isReported = async (steps: string): Promise<boolean> => {
    let checks: string[] = [];
    const failure = await runHistory(`cluster 1 a b; create a red encrypted=true; wait 12; ${steps}`, {
      programOf: (host) => (host === 'a' ? released : current),
      async inspect(world) {
        const findings = await world.read(world.hosts.at(-1)!, ({ features }) => features.findings());
        checks = findings!.map(({ check }) => check);
      },
    });
    test.error(failure);
    return checks.includes('lost-protection');
  };
  // The newcomer c learns of the removal only from the state that the release has stored.
  const passedOn = 'wait 75; retire a b; restart a; wait 12; join a c';
  test.ok(
    await isReported(`rm a red; create a red encrypted=false; ${passedOn}`),
    'the release has recreated the network',
  );
  test.notOk(
    await isReported(`rm b red; create b red encrypted=false; confirm b red; ${passedOn}`),
    'it keeps a confirmation',
  );
});

await t.test(
  'a recreated network keeps its encryption beside the previous release',
  { skip },
  async (test) => {
    const [released, current] = [await loadRelease(), await loadProgram()];
    const isEncrypted = async (steps: string): Promise<boolean | undefined> => {
      let encrypted: boolean | undefined;
      const failure = await runHistory(`cluster 1 a b; ${steps.replaceAll(';', '; wait 12;')}`, {
        programOf: (host) => (host === 'a' ? released : current),
        async inspect(world) {
          encrypted = await world.read(
            world.hosts[0]!,
            ({ networks }) => networks.open.definitions.find('red')?.encrypted,
          );
        },
      });
      test.error(failure, steps);
      return encrypted;
    };

    for (const remover of ['a', 'b'])
      test.equal(await isEncrypted(`create b red; rm ${remover} red; create a red`), true);
    test.equal(await isEncrypted('create a red docker=true; rm a red; create b red docker=true'), false);
  },
);
