/** Every test file is in a suite, and the queue keeps to its order and its limits. */
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import type { Duration } from './durations.ts';
import { longestFirst, runQueue } from './queue.ts';
import { jobName, jobsOf, matches, testFiles } from './suites.ts';

type Suite = 'full' | 'soak';

const ROOT = fileURLToPath(PROGRAM_ROOT);
const names = (suite: Suite): string[] => jobsOf(suite, ROOT).map(jobName);

void tap.test('the full suite runs every file outside test/soak, and no job twice', async (t) => {
  const filesOf = (suite: Suite): string[] => [...new Set(jobsOf(suite, ROOT).map(({ file }) => file))];
  const full = new Set(names('full'));
  t.equal(full.size, names('full').length);
  t.strictSame(
    filesOf('full'),
    testFiles(ROOT).filter((file) => !file.startsWith('test/soak/')),
  );
  t.strictSame([...new Set([...filesOf('full'), ...filesOf('soak')])].sort(), testFiles(ROOT));
});

void tap.test('the soak suite runs the files that reach its module through other modules', async (t) => {
  t.equal(names('soak').filter((name) => /storm-\d\.test\.ts$/.test(name)).length, 8);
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

void tap.test('the queue starts the longest jobs first', async (t) => {
  const jobs = ['short', 'test/netns/new', 'long'].map((file) => ({ file }));
  t.strictSame(longestFirst(jobs, { long: [1, 90], short: [6, 6] }).map(jobName), [
    'long',
    'test/netns/new',
    'short',
  ]);
});

const idle = async (_jobEnded: Promise<unknown>) => true;
const busy = (jobEnded: Promise<unknown>) => jobEnded.then(() => false);

void tap.test('the queue runs more jobs at a time if they use less CPU', async (t) => {
  const jobs = Array.from({ length: 10 }, (_, index) => ({ file: `${index}` }));
  const runAll = async (duration: Duration, lastFile = '', hasIdleTime = idle) => {
    const durations = Object.fromEntries(jobs.map(({ file }) => [file, duration]));
    const stopping = new AbortController();
    let [started, running, most] = ['', 0, 0];
    await runQueue(jobs, { durations, cores: 2, signal: stopping.signal, hasIdleTime }, async ({ file }) => {
      started += file;
      most = Math.max(most, ++running);
      if (file === lastFile) stopping.abort();
      await new Promise((resolve) => setImmediate(resolve));
      running--;
    });
    return { started, running, most };
  };
  t.strictSame(await runAll([10, 10]), { started: '0123456789', running: 0, most: 3 });
  t.match(await runAll([7, 10]), { most: 4 });
  t.match(await runAll([1, 100]), { most: 5 }, 'the slots limit jobs that only wait');
  t.strictSame(
    await runAll([1, 100], '', busy),
    { started: '0123456789', running: 0, most: 3 },
    'busy cores outweigh the records',
  );
  t.match(
    await runAll([10, 10], '4'),
    { started: '01234', running: 0 },
    'no job starts after an interruption',
  );
});

void tap.test(
  'the fleet of daemons runs last and alone, and the variants of a file take turns',
  async (t) => {
    const fleet = { file: 'test/soak/ephemeral-fleet.test.ts' };
    const jobs = [{ file: 'a' }, { file: 'a', variant: 'assistants' }, fleet, { file: 'b' }] as const;
    const durations = { a: [1, 100], b: [1, 10], [fleet.file]: [1, 500] } as const;
    t.equal(longestFirst(jobs, durations).at(-1), fleet);
    const running = new Set<string>();
    const atStarts: string[] = [];
    await runQueue(
      jobs,
      { durations, cores: 2, signal: new AbortController().signal, hasIdleTime: idle },
      async (job) => {
        running.add(jobName(job));
        atStarts.push([...running].join());
        await new Promise((resolve) => setImmediate(resolve));
        running.delete(jobName(job));
      },
    );
    t.strictSame(atStarts, ['a', 'a,b', 'b,a (assistants)', fleet.file]);
  },
);
