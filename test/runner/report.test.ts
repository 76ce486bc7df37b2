import tap from 'tap';
import { reportRun } from './report.ts';

void tap.test('the summary ends with the details of the first failure, and then the counts', async (t) => {
  const failures = ['they continue\n  found: a mesh port', 'the log matches\n  found: nothing'];
  const result = { job: { file: 'test/a.test.ts' }, passed: 3, failures, skips: [], seconds: 1 };

  const writes = t.capture(process.stdout, 'write');
  const hasPassed = reportRun([result], { seconds: 1, areSkipsFailures: true, command: '', notes: [] });
  writes.restore();
  const output = writes.args().flat().join('');

  t.equal(hasPassed, false);
  t.match(output, /The first failure:\s+they continue\s+found: a mesh port\n/);
  t.notMatch(output, 'found: nothing');
  t.match(output, /\n3 passed, 2 failed, 0 skipped\n$/);
});
