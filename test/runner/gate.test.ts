/** The gate's choice of jobs, along the history of a real repository. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import tap from 'tap';
import type { Test } from 'tap';
import { PROGRAM_ROOT } from '../../agent/platform/base/program-root.ts';
import { missing } from '../netns/support/guard.ts';
import { MAIN_TEST_FILES } from './changes.ts';
import { DURATIONS_FILE } from './durations.ts';
import { BUDGET_CPU_SECONDS, CORE_FILES, overdueLanding, planGate } from './gate.ts';
import { jobName, jobsOf } from './suites.ts';

const FULL = jobsOf('full', fileURLToPath(PROGRAM_ROOT));
const ALL = FULL.map(jobName);
const needsGit = { skip: missing(['git']) ?? false };

const without = (names: readonly string[], others: readonly string[]) =>
  names.filter((name) => !others.includes(name));

const recordsOf = (names: readonly string[], seconds: number) =>
  JSON.stringify(Object.fromEntries(names.map((name) => [name, [seconds, seconds]])));

function repository(t: Test) {
  const root = t.testdir();
  const env = { PATH: process.env['PATH'], GIT_CONFIG_NOSYSTEM: '1' };
  const shell = (script: string) => execFileSync('sh', ['-ec', script], { cwd: root, env });
  const commit = (files: Record<string, string> = {}) => {
    for (const [file, text] of Object.entries(files)) {
      mkdirSync(dirname(join(root, file)), { recursive: true });
      writeFileSync(join(root, file), text);
    }
    shell('git add --all; git commit -qm test');
  };
  const land = () => {
    shell('mkdir -p .ci; git rev-parse HEAD >.ci/landed');
    commit();
  };

  shell('git init -q; git config user.name test; git config user.email test@example.com');
  commit({ [DURATIONS_FILE]: '{}' });
  land();
  return { root, shell, commit, land, gate: () => planGate(FULL, root).jobs.map(jobName) };
}

void tap.test('the files that the gate names are in the full suite', async (t) => {
  const files = FULL.map(({ file }) => file);
  t.strictSame(without([...CORE_FILES, ...MAIN_TEST_FILES], files), []);
});

void tap.test('five landings run the core five times, and every other job once', needsGit, async (t) => {
  const { commit, land, gate } = repository(t);
  const ran: string[] = [];
  for (let landing = 0; landing < 5; landing++) {
    for (let made = 0; made < landing; made++) commit({ notes: `${landing} ${made}` });
    ran.push(...gate());
    land();
  }

  const runsOf = (name: string) => ran.filter((each) => each === name).length;
  t.strictSame(new Set(ALL.map(runsOf)), new Set([1, 5]));
  t.equal(runsOf('test/proto/backoff.test.ts'), 5);
  t.equal(runsOf('test/docker/names.test.ts (docker-newest)'), 5);
  t.equal(runsOf('test/docker/names.test.ts (docker-debian)'), 1);
});

void tap.test('a second try runs every job of the first', needsGit, async (t) => {
  const { root, shell, commit, gate } = repository(t);
  const outside = without(ALL, gate()).find((name) => name.endsWith('.ts'))!;
  commit({ [outside]: 'check();' });
  const first = gate();
  t.ok(first.includes(outside), 'a changed test file is selected');

  shell('git revert --no-edit HEAD');
  t.strictSame(without(first, gate()), [], 'the fix may be a revert');

  commit({ [DURATIONS_FILE]: recordsOf(first.slice(0, 10), 99) });
  t.strictSame(without(first, gate()), [], 'it may renew the records');
  t.equal(overdueLanding(root), undefined);

  shell('for each in $(seq 60); do git commit -q --allow-empty -m test; done');
  t.strictSame(gate().toSorted(), first.toSorted(), 'it may take many commits, which add no job');

  const [, fix = ''] = /run "(.*)"/.exec(overdueLanding(root)!)!;
  shell(fix.replace('COMMIT', 'HEAD'));
  commit();
  t.equal(overdueLanding(root), undefined, 'the printed command ends the reminder');
});

void tap.test('large changes shorten the share, so that the gate ends in time', needsGit, async (t) => {
  const { root, commit, gate } = repository(t);
  const before = gate();
  const changed = without(ALL, before).filter((name) => name.endsWith('.ts'))[0]!;
  const slowest = before.at(-1)!;
  const change = (cpuSeconds: number) => {
    const records = { ...JSON.parse(recordsOf(ALL, 1)), [slowest]: [50, 50], [changed]: [cpuSeconds, 1] };
    commit({ [changed]: `check(${cpuSeconds});`, [DURATIONS_FILE]: JSON.stringify(records) });
  };

  change(BUDGET_CPU_SECONDS - before.length);
  t.strictSame(without(before, gate()), [slowest], 'the slowest job of the share gives way');
  t.match(planGate(FULL, root).summary, `They need ${BUDGET_CPU_SECONDS - 1} CPU seconds`);

  change(BUDGET_CPU_SECONDS);
  t.match(planGate(FULL, root).summary, ' and 0 of the ');
  t.ok(gate().includes(changed), 'a changed test always runs');
  t.ok(gate().includes('test/proto/backoff.test.ts'), 'so does the core');
});

void tap.test('a move or a changed import selects no test, but an edit does', needsGit, async (t) => {
  const { shell, commit, land, gate } = repository(t);
  const source = (module: string, body: string) => `import { a } from '${module}';\n${body.repeat(20)}`;
  commit({ 'moved.ts': source('./a.ts', 'a(1);\n'), 'edited.ts': source('./a.ts', 'a(2);\n') });
  land();
  const before = gate();
  const [moved = '', edited = ''] = without(ALL, before).filter((name) => name.endsWith('.ts'));

  commit({ 'edited.ts': source('./a.ts', 'a(3);\n') });
  shell('rm moved.ts edited.ts');
  commit({ [moved]: source('../a.ts', 'a(1);\n'), [edited]: source('../a.ts', 'a(3);\n') });
  t.strictSame(without(gate(), before), [edited], 'an edit before the move counts');

  commit({ [moved]: `${source('../b.ts', 'a(1);\n')}a(4);\n` });
  t.ok(gate().includes(moved), 'an edit beside a changed import counts');
});

void tap.test('the gate runs everything if it cannot find the landed commit', needsGit, async (t) => {
  const { root, shell, commit, gate } = repository(t);
  shell('git rev-parse HEAD | tr a-f A-F | sed "s/$/\\r/" >.ci/landed');
  t.not(gate().length, ALL.length, 'capitals and CRLF do no harm');

  shell('git clone -q --depth 1 --no-local . .git/shallow');
  t.strictSame(planGate(FULL, join(root, '.git/shallow')).jobs.map(jobName), ALL);
  for (const text of ['', 'HEAD', '--all', '0'.repeat(40)]) {
    commit({ '.ci/landed': text });
    t.strictSame(gate(), ALL, `the file contains "${text}"`);
  }
});
