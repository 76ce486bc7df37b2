/** Recorded histories in which commands run at the same time. Every random history ends with some too. */
import t from 'tap';
import { runHistory } from './history.ts';
import { loadProgram } from './program.ts';

const program = await loadProgram();
const programOf = () => program;

const START = 'cluster 1 a b p; create a red encrypted=false; run b red box1; wait 12';

const HISTORIES = {
  'the lists of one host apply in the order of their commands':
    'grant a p blue & grant a p green; demote a p red; demote a p red & +5 demote a p blue; demote a p - & grant a p red',
  'of two additions on two hosts, the one that is lost warns': 'grant a p blue & grant b p green',
  'an addition warns of an administrator that it cannot ask': 'cut b; demote a p -; grant b p blue',
  'a command keeps the options and rules that another one has changed meanwhile':
    'confine a red 80 & rules a red 81; update a red policy=deny & update a red mesh=true; update a red guard=strict & encrypt b red; update a red host-source=gateway & update b red discovery=all',
};

for (const [title, steps] of Object.entries(HISTORIES))
  await t.test(title, async (test) => {
    const lines: string[] = [];
    const failure = await runHistory(`${START}; ${steps}`, { programOf, trace: (line) => lines.push(line) });

    test.error(failure);
    const results = lines.slice(
      0,
      lines.findIndex((line) => line.endsWith('> heal')),
    );
    test.notMatch(results.join('\n'), /= \{.*"message"/, 'no step was refused');
  });

await t.test('a step that the model cannot overlap is an error', async (test) => {
  const failure = await runHistory('cluster 1 a; rules a red 80 & restart a', { programOf });
  test.match(failure?.message, '"restart" cannot run at the same time');
});
