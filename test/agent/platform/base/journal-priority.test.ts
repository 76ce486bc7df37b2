/** Priorities for systemd's journal. test/packaging/deb.test.ts reads them back from a real journald. */
import { closeSync, fstatSync, openSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import { isJournal, withPriority } from '../../../../agent/platform/base/journal-priority.ts';

void tap.test('every line gets the prefix of its level', async (t) => {
  t.equal(withPriority('warn', 'one\n\nthree\n'), '<4>one\n<4>\n<4>three\n');
  t.equal(withPriority('error', 'no line break'), '<3>no line break');
  t.equal(withPriority('trace', ''), '');
});

void tap.test('an inherited JOURNAL_STREAM does not apply to redirected output', async (t) => {
  const fd = openSync(join(t.testdir({}), 'log'), 'w');
  t.teardown(() => closeSync(fd));
  const { dev, ino } = fstatSync(fd, { bigint: true });
  t.ok(isJournal(fd, `${dev}:${ino}`));
  t.notOk(isJournal(fd, `${dev}:${ino + 1n}`));
});
