/** Recorded histories in which a daemon crashes or the power fails. Many random histories have that too. */
import t from 'tap';
import { runHistory } from './history.ts';
import { loadProgram } from './program.ts';

const program = await loadProgram();
const programOf = () => program;

/** No other host can repair what host a loses. */
const ALONE = 'cluster 1 a b write=200; create a red encrypted=false; wait 12; cut b';

const afterEach = (...commands: string[]): string =>
  [ALONE, ...commands.map((command) => `blackout 99 ${command}`)].join('; ');

const HISTORIES = {
  'options, rules and ports are on disk when their command succeeds': afterEach(
    'attach a red',
    'detach a red',
    'update a red policy=labels',
    'rules a red 80',
    'project a red',
    'confine a red 81',
    'publish a red 82',
    'unpublish a red',
    'encrypt a red',
    'apply a red policy=deny rule=83 port=84',
    'purge a red',
  ),
  'roles and cancelled tokens are on disk when their command succeeds': `${afterEach('demote a b red', 'grant a b blue', 'cancel a')}; knock a`,
  'a new network has its addresses after a power cut, although a member is absent': `${afterEach('create a blue')}; run a blue box1`,
};

for (const [title, history] of Object.entries(HISTORIES))
  await t.test(title, async (test) => {
    const lines: string[] = [];
    test.error(await runHistory(history, { programOf, trace: (line) => lines.push(line) }));
    test.notMatch(lines.join('\n'), /> blackout[^>]*= \{[^\n]*"message"/, 'no command was refused');
  });

await t.test('a crash during a command leaves the old or the new rules', async (test) => {
  const results: string[] = [];
  const steps = [1, 2, 3].flatMap((changes) => [
    `crash ${changes} rules a red 8${changes}`,
    `blackout ${changes} rules a red 9${changes}`,
  ]);

  const failure = await runHistory('cluster 1 a; create a red policy=labels; rules a red 80; wait 40', {
    programOf,
    async inspect(world, step) {
      for (const line of steps) {
        await step('wait 40');
        test.equal(await step(line), false, `"${line}" gets no answer`);
        results.push(world.host('a')!.daemon!.rules.get('red')!.entries[0]!.allow!);
      }
    },
  });

  test.error(failure);
  // The changes of the disk are the sync of a temporary file, its rename, and the sync of the directory.
  test.strictSame(results, ['host:80', 'host:80', 'host:82', 'host:82', 'host:83', 'host:93']);
});
