import { existsSync, mkdirSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { RevocationFile } from '../../../../agent/cluster/identity/revocation-file.ts';
import { recordingLog } from '../../recording-log.ts';

void t.test('words are kept over a restart; a damaged file is told and put aside', async (test) => {
  const dir = test.testdir({});
  const { log, lines } = recordingLog();
  const words = [{ bytes: Uint8Array.of(1, 2, 250), takenMs: 1_700_000_000_000 }];
  const file = new RevocationFile(dir, log);
  const path = join(dir, 'revocations.json');
  test.same(file.read(), []);
  file.write(0, () => []);
  test.notOk(existsSync(path), 'nothing yet, no file');
  file.write(1, () => words);
  test.same(new RevocationFile(dir, log).read(), words);
  test.equal(statSync(path).mode & 0o777, 0o600);
  file.write(1, () => {
    throw new Error('the same version is not written again');
  });
  test.equal(lines.length, 0);
  for (const bad of ['{', '{"version":2,"words":[]}', '{"version":1,"words":[{"word":"!","takenMs":1}]}']) {
    writeFileSync(path, bad);
    test.same(new RevocationFile(dir, log).read(), []);
    test.ok(existsSync(`${path}.damaged`));
  }
  test.equal(lines.length, 3);
  rmSync(path, { force: true });
  mkdirSync(path);
  test.throws(
    () => file.writeAhead(words),
    { code: 'OVL_STATE_DIR' },
    'an operator is not told that it is kept',
  );
  file.write(2, () => words);
  test.match(lines.at(-1), { level: 'error', message: /^revocations could not be saved/ });
  rmSync(path, { recursive: true });
  file.write(2, () => words);
  test.same(file.read(), words, 'the next call repeats the write');
});

void t.test('the intact revocations of a truncated file stay in force', async (test) => {
  const file = new RevocationFile(test.testdir({}), recordingLog().log);
  const revocations = [1, 2].map((takenMs) => ({ bytes: Uint8Array.of(takenMs), takenMs }));
  file.writeAhead(revocations);
  truncateSync(file.path, statSync(file.path).size - 5);
  test.same(file.read(), [revocations[0]]);
});
