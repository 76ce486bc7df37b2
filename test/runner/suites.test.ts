/** Every test file is in a suite, CI runs each job once, and the queue keeps to its order and its slots. */
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { longestFirst, runQueue } from './queue.ts';
import { fastPathOf, jobName, jobsOf, matches, testFiles } from './suites.ts';
import type { Suite } from './suites.ts';

const ROOT = fileURLToPath(PROGRAM_ROOT);
const names = (suite: Suite): string[] => jobsOf(suite, ROOT).map(jobName);

void tap.test('the quick suite and the rest are the full suite, with no job twice', async (t) => {
  const both = [...names('quick'), ...names('rest')];
  t.strictSame(both.toSorted(), names('full').toSorted());
  t.equal(new Set(both).size, both.length);
  const run = new Set([...jobsOf('full', ROOT), ...jobsOf('soak', ROOT)].map(({ file }) => file));
  t.strictSame([...run].sort(), testFiles(ROOT), 'every file runs in the full suite or the soak suite');
});

void tap.test('the Docker engines of each suite', async (t) => {
  const files = testFiles(ROOT).filter((file) => file.startsWith('test/docker/'));
  const on = (suite: Suite, engine: string): string[] =>
    jobsOf(suite, ROOT).flatMap(({ file, variant }) => (variant === engine ? file : []));
  t.strictSame(on('full', 'docker-newest'), files);
  for (const name of ['driver', 'names', 'ports', 'swarm'])
    t.ok(on('full', 'docker-debian').includes(`test/docker/${name}.test.ts`), name);
  t.strictSame([on('soak', 'docker-newest'), on('soak', 'docker-debian')], [files, files]);
});

void tap.test('real daemons run with the fast path on, and the main paths also with it off', async (t) => {
  const modes = (name: string) =>
    jobsOf('full', ROOT).flatMap((job) => (job.file === `test/${name}.test.ts` ? [fastPathOf(job)] : []));
  t.strictSame(modes('docker/driver'), ['on', 'on', 'off']);
  t.strictSame(modes('netns/host-link'), ['on', 'off']);
  t.strictSame(modes('netns/relay'), ['on']);
  t.strictSame(modes('runner/suites'), [undefined]);
});

void tap.test('the soak suite runs the files that reach its module through other modules', async (t) => {
  t.equal(names('soak').filter((name) => /storm-\d/.test(name)).length, 8);
  t.notOk(names('soak').includes('test/runner/suites.test.ts'));
});

void tap.test('patterns', async (t) => {
  const job = { file: 'test/docker/names.test.ts', variant: 'docker-newest' } as const;
  for (const pattern of [
    './test/docker/names.test.ts',
    'names',
    'docker/*.test',
    'names*newest',
    '(docker-newest)',
  ])
    t.ok(matches(job, pattern), pattern);
  for (const pattern of ['netns/names', 'name.', '[', '\\']) t.notOk(matches(job, pattern), pattern);
});

void tap.test('the queue', async (t) => {
  const jobs = ['short', 'test/netns/new', 'long'].map((file) => ({ file }));
  t.strictSame(longestFirst(jobs, { long: 90, short: 6 }).map(jobName), ['long', 'test/netns/new', 'short']);

  const stopping = new AbortController();
  const started: number[] = [];
  let [running, most] = [0, 0];
  await runQueue([1, 2, 3, 4, 5, 6], 2, stopping.signal, async (item) => {
    started.push(item);
    most = Math.max(most, ++running);
    if (item === 4) stopping.abort();
    await new Promise((resolve) => setImmediate(resolve));
    running--;
  });
  t.strictSame(started, [1, 2, 3, 4], 'in order, and none after an interruption');
  t.equal(most, 2);
});
