import { lstatSync, readFileSync, readdirSync, readlinkSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import { StandbyFiles, takeOver } from '../../../../agent/runtimes/docker/standby.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';

void tap.test('why overlayd could not start is there for Docker until it is up', async (t) => {
  const directory = t.testdir({});
  const files = new StandbyFiles({ RUNTIME_DIRECTORY: directory });
  files.failed(new OverlaydError('OVL_X', 'the key "a"\nis unknown', { hint: 'Remove it.' }));
  const text: unknown = JSON.parse(readFileSync(join(directory, 'failure'), 'utf8'));
  t.equal(text, 'overlayd is not running: the key "a"\nis unknown. Remove it.');
  files.up('/run/docker/plugins/other.sock');
  t.strictSame(readdirSync(directory), []);
  t.doesNotThrow(() =>
    new StandbyFiles({ RUNTIME_DIRECTORY: join(directory, 'none') }).failed(new Error('x')),
  );
});

void tap.test('whoever answers while overlayd is down is back when it has ended', async (t) => {
  const path = join(t.testdir({}), 'overlayd.sock');
  symlinkSync('/nowhere/standby.sock', path);
  const served = await takeOver(path, async (own) => {
    writeFileSync(own, '');
    return { close: async () => void t.ok(lstatSync(path).isSymbolicLink(), 'before the last answers') };
  });
  t.ok(lstatSync(path).isFile());
  await served.close();
  t.equal(readlinkSync(path), '/nowhere/standby.sock');
});
