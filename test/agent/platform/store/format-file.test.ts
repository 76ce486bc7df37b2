/** No command uses a state directory whose format number is too high or damaged. */
import { execSync } from 'node:child_process';
import { readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import { checkStateDir } from '../../../../agent/platform/store/checks.ts';
import { lockDirectory } from '../../../../agent/platform/store/directory-lock.ts';
import { STATE_FORMAT, readFormat } from '../../../../agent/platform/store/format-file.ts';
import { migrateState } from '../../../../agent/platform/store/migrations/migrate.ts';
import { prepareState } from '../../../../agent/uninstall/stored-state.ts';
import { recordingLog } from '../../recording-log.ts';
import { scratchDirectory } from '../api/fake-view.ts';
import { PROCESS_TEST_TIMEOUT_MS, inProcess, overlayd } from '../cli/overlayd.ts';

tap.setTimeout(PROCESS_TEST_TIMEOUT_MS);

const NEWER = `${STATE_FORMAT + 1}\n`;
/** This version would take these files for damaged ones. */
const FILES = { identity: 'key', 'cluster.json': '{"version":2}', 'guests.json': '{"version":2}' };

function stateWith(t: Test, format: string): string {
  const stateDir = scratchDirectory();
  t.teardown(() => rmSync(stateDir, { recursive: true }));
  for (const [name, text] of Object.entries({ ...FILES, format })) writeFileSync(join(stateDir, name), text);
  return stateDir;
}

function filesOf(stateDir: string): Record<string, string> {
  const names = readdirSync(stateDir).filter((name) => name !== 'lock');
  return Object.fromEntries(names.map((name) => [name, readFileSync(join(stateDir, name), 'utf8')]));
}

const placeOf = (stateDir: string): string[] => ['--state-dir', stateDir, '--socket', join(stateDir, 's')];

for (const [format, message] of [
  [NEWER, /a newer version of overlayd has stored .* in format 3.*\n.*Install the newer version again/],
  ['', /format is damaged/],
] as const)
  void tap.test(`the format ${JSON.stringify(format)} is refused, and nothing changes`, async (t) => {
    const stateDir = stateWith(t, format);
    const refusal = { status: 1, stderr: message };

    t.match(await overlayd(['run', ...placeOf(stateDir), '--advertise-addr', '127.0.0.1']), refusal, 'run');
    for (const command of [['init'], ['leave', '--forget', '--force'], ['claim-state']])
      t.match(await inProcess([...command, ...placeOf(stateDir)]), refusal, command.join(' '));
    t.throws(() => migrateState(stateDir, recordingLog().log), { code: 'OVL_STATE_FORMAT' });
    t.match(
      prepareState(stateDir, (line) => t.fail(line)),
      /cannot be examined/,
      'the uninstaller',
    );
    t.strictSame(filesOf(stateDir), { ...FILES, format });

    const errors = checkStateDir(stateDir).filter(({ severity }) => severity === 'error');
    t.match(errors.map(({ what, cure }) => `${what}\n${cure}`).join(), message, 'the doctor reports it');
  });

void tap.test('a configuration is checked against the state of this host only', async (t) => {
  const stateDir = stateWith(t, NEWER);
  const file = join(stateDir, 'overlayd.yaml');
  writeFileSync(file, `state-dir: ${stateDir}\nadvertise-addr: 127.0.0.1\n`);

  const { stdout, stderr } = await inProcess(['config', 'check', file]);
  t.equal((stdout + stderr).match(/a newer version/g)?.length, 1);
  t.match(await inProcess(['config', 'check', '--other-host', file]), { status: 0 });
});

void tap.test('the uninstaller migrates a directory only while no daemon has it', async (t) => {
  const stateDir = t.testdir({});
  const prepare = (): unknown[] => [prepareState(stateDir, (line) => t.fail(line)), readFormat(stateDir)];
  const unlock = lockDirectory(stateDir)!;
  t.strictSame(prepare(), [undefined, 1]);
  unlock();
  t.strictSame(prepare(), [undefined, STATE_FORMAT]);
});

void tap.test('only a missing number means format 1', async (t) => {
  t.equal(readFormat(t.testdir()), 1);
  for (const text of ['\0\0', '0', '-1', '1.5', 'two', '2 2'])
    t.throws(() => readFormat(stateWith(t, text)), { message: /is damaged/ }, JSON.stringify(text));
});

void tap.test('the fix for a damaged number works', async (t) => {
  const stateDir = stateWith(t, '');
  const forget = ['leave', '--forget', '--force', ...placeOf(stateDir)];
  execSync(/run "(rm .*?)"/.exec((await inProcess(forget)).stderr)![1]!);

  t.match(await inProcess(forget), { status: 0, stderr: /warning: .*guests\.json\.damaged/ });
  t.equal(readFormat(stateDir), STATE_FORMAT, 'the command has migrated the directory, and kept the number');
});
