/** Recorded histories with roles. Every third random history has roles too. */
import t from 'tap';
import { runHistory } from './history.ts';
import { loadProgram } from './program.ts';

const program = await loadProgram();

const HISTORIES = {
  'a founder that is demoted while it is cut off keeps only its network':
    'cluster 1 a b c; create a red; create a blue; run a red box1; run a blue box2; wait 12; cut a; demote b a red; wait 15; update a blue policy=deny',
  'a demotion survives a checkpoint, and a restore of its target':
    'cluster 1 a b; create a red; backup a; demote b a red; wait 12; checkpoint b; restore a; wait 75; promote b a',
  'a sole administrator that is restored gets its demotion and its checkpoint back from the worker':
    'cluster 1 a b; create a red; wait 12; backup b; demote b a red; wait 12; checkpoint b; restore b',
  'a network that is newer than the backup of the sole administrator makes the worker join again':
    'cluster 1 a p; backup a; create a red; run p red box1; wait 12; restore a',
  'rules that the sole administrator has lost make an ephemeral worker join again':
    'cluster 1 a y; create a red; rules a red 80; wait 12; damage a rules.json',
  'the undoing of a revocation after a checkpoint does not widen a list':
    'cluster 1 a p; create a red; demote a p -; wait 12; checkpoint a; wait 12; slip a p 40',
  'an ephemeral worker returns as a worker, and keeps its container':
    'cluster 1 a y; create a red; run y red box1; wait 12; cut y; wait 110; heal; wait 75; create y blue',
  'of two lists from two sides of a partition, the later one applies':
    'cluster 1 a b p; create a red; create a blue; run p red box1; wait 12; cut b; demote b p *; wait 2; demote a p blue',
  'the later list applies even if it repeats the one that its host knew':
    'cluster 1 a b p; create a red; wait 12; cut a; demote b p blue,red; wait 3; demote a p red',
  'a promotion reaches a host that was down':
    'cluster 1 a b p; create a red; create a blue; kill b; promote a p; wait 12; run p blue box1',
};

for (const [title, history] of Object.entries(HISTORIES))
  await t.test(title, async (test) => test.error(await runHistory(history, { programOf: () => program })));
