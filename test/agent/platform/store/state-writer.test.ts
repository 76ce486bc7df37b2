/** Writes in the background, and their order with writes that wait for the disk. */
import { existsSync, mkdirSync, readFileSync, readdirSync, rmSync, rmdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { mock } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import tap from 'tap';
import { z } from 'zod';
import { Journal, readEntries } from '../../../../agent/platform/store/journal.ts';
import { StateFile } from '../../../../agent/platform/store/state-file.ts';
import { respondingAfterWrites } from '../../../../agent/run/routes.ts';
import { recordingLog } from '../../recording-log.ts';
import { diskCalls } from './disk-calls.ts';
import { stallNext, writerFor } from './stalled-disk.ts';

const schema = z.object({ n: z.number() });
const ignore = (): undefined => undefined;

function fileIn(directory: string, name: string, writing: 'durable' | 'best-effort') {
  const { log, lines } = recordingLog();
  const format = {
    name,
    subject: 'the number',
    schema,
    empty: { n: 0 },
    writing,
    ifDamaged: 'ignore',
  } as const;
  const file = new StateFile<{ n: number }>(directory, format, log);
  const stored = (): number | undefined =>
    existsSync(file.path) ? schema.parse(JSON.parse(readFileSync(file.path, 'utf8'))).n : undefined;
  return { file, stored, lines };
}

void tap.test('the newest value waits during a stall, and is written before the writer closes', async (t) => {
  const directory = t.testdir();
  const writer = writerFor(t, directory);
  const { file, stored } = fileIn(directory, 'a.json', 'best-effort');
  const stall = stallNext('open');
  file.write({ n: 1 });
  await stall.reached;
  for (let n = 2; n <= 100; n++) file.write({ n });
  t.strictSame([stored(), file.read()], [undefined, { n: 100 }]);

  stall.release();
  await writer.close();
  t.equal(stored(), 100);
  t.equal(statSync(file.path).mode & 0o777, 0o600);
});

for (const call of ['open', 'rename'] as const) {
  for (const newer of [2, undefined])
    void tap.test(
      `a write that stalls in ${call} undoes no later ${newer ? 'write' : 'removal'}`,
      async (t) => {
        const directory = t.testdir();
        const writer = writerFor(t, directory);
        const { file, stored } = fileIn(directory, 'a.json', 'durable');
        const stall = stallNext(call);
        file.writeLater({ n: 1 }, () => t.fail('the replaced write reports a result'));
        await stall.reached;
        if (newer === undefined) file.remove();
        else file.write({ n: newer });

        stall.release();
        await writer.drained();
        t.equal(stored(), newer);
        t.strictSame(readdirSync(directory), newer === undefined ? [] : ['a.json']);
      },
    );
}

void tap.test('a write that waits for the disk first completes the earlier durable ones', async (t) => {
  const directory = t.testdir();
  const writer = writerFor(t, directory);
  const results: unknown[] = [];
  fileIn(directory, 'hint.json', 'best-effort').file.write({ n: 1 });
  fileIn(directory, 'network.json', 'durable').file.writeLater({ n: 1 }, (error) => results.push(error));
  const calls = await diskCalls(() => fileIn(directory, 'address.json', 'durable').file.write({ n: 1 }));
  await writer.drained();

  const renames = calls.filter((call) => call.startsWith('rename'));
  t.strictSame(renames, ['rename network.json', 'rename address.json']);
  t.strictSame(results, [undefined]);
});

void tap.test('a write that fails does not cancel the one in the background', async (t) => {
  const directory = t.testdir({ 'a.json.newer': {} });
  const writer = writerFor(t, directory);
  const { file, stored } = fileIn(directory, 'a.json', 'durable');
  const results: unknown[] = [];
  const stall = stallNext('rename');
  file.writeLater({ n: 1 }, (error) => results.push(error));
  await stall.reached;
  t.throws(() => file.write({ n: 2 }), { code: 'OVL_STATE_DIR' });

  stall.release();
  await writer.drained();
  t.strictSame([stored(), results], [1, [undefined]]);
});

void tap.test('a best-effort write that fails is logged once and repeated', async (t) => {
  const directory = t.testdir({ 'a.json.new': {} });
  const writer = writerFor(t, directory);
  const { file, stored, lines } = fileIn(directory, 'a.json', 'best-effort');
  mock.timers.enable({ apis: ['setTimeout'] });
  const retry = async (): Promise<void> => {
    mock.timers.tick(2_000);
    await nextTurn();
    await writer.drained();
  };
  file.write({ n: 1 });
  await retry();
  await retry();
  rmdirSync(join(directory, 'a.json.new'));
  await retry();
  mock.timers.reset();

  t.equal(stored(), 1);
  t.match(lines, { length: 1, 0: { message: 'the number could not be written' } });
});

void tap.test('a durable write in the background creates its directory, and reports a failure', async (t) => {
  const directory = t.testdir();
  writerFor(t, directory);
  const { file, stored } = fileIn(directory, 'ranges/a.json', 'durable');
  t.equal(await new Promise((resolve) => file.writeLater({ n: 1 }, resolve)), undefined);
  mkdirSync(`${file.path}.new`);
  t.match(await new Promise((resolve) => file.writeLater({ n: 2 }, resolve)), { code: 'OVL_STATE_DIR' });
  t.equal(stored(), 1);
});

void tap.test('the lines of a journal keep their order, also across a compaction', async (t) => {
  const directory = t.testdir();
  const writer = writerFor(t, directory);
  const path = join(directory, 'journal');
  const journal = new Journal(path, 'the rows');
  t.teardown(() => journal.close());
  const stall = stallNext('open');
  journal.putLater('row', 'a', 'an old and long value');
  await stall.reached;
  journal.putLater('row', 'b', 'ü');
  t.strictSame(readEntries(path), []);

  for (let n = 1; n <= 300; n++) journal.put('row', 'a', n);
  journal.putLater('row', 'c', 1);
  stall.release();
  await writer.drained();
  t.strictSame(readEntries(path).map(String), ['row,a,300', 'row,b,ü', 'row,c,1']);

  for (let n = 1; n <= 300; n++) journal.putLater('row', 'c', n);
  journal.putLater('row', 'a', null);
  await writer.close();
  t.equal(readFileSync(path, 'utf8'), '["row","b","ü"]\n["row","c",300]\n');
});

for (const next of ['put', 'putLater'] as const)
  for (const fails of [false, true])
    void tap.test(`${next} during a compaction in the background, which fails: ${fails}`, async (t) => {
      const directory = t.testdir();
      const writer = writerFor(t, directory);
      const path = join(directory, 'journal');
      const journal = new Journal(path, 'the rows');
      t.teardown(() => journal.close());

      const stall = stallNext('rename');
      for (let n = 1; n <= 300; n++) journal.putLater('row', 'a', n);
      await stall.reached;
      if (fails) rmSync(`${path}.new`);
      journal.putLater('row', 'b', 1);
      journal[next]('row', 'c', 1);
      stall.release();
      await writer.close();
      t.strictSame(readEntries(path).map(String), ['row,a,300', 'row,b,1', 'row,c,1']);

      journal.put('row', 'd', 1);
      const lines = readFileSync(path, 'utf8').trim().split('\n');
      t.equal(lines.length, fails && next === 'putLater' ? 303 : 4);
    });

void tap.test('a command responds after its writes, and a query during the stall', async (t) => {
  const directory = t.testdir();
  writerFor(t, directory);
  const { file, stored } = fileIn(directory, 'a.json', 'best-effort');
  const call = async (method: 'GET' | 'POST', handle: () => void): Promise<number | undefined> => {
    const spec = { method, path: '/', summary: '', response: schema };
    await respondingAfterWrites({ spec, handle }, directory).handle({ parameters: {}, query: {}, body: {} });
    return stored();
  };
  const stall = stallNext('open');
  const command = call('POST', () => file.write({ n: 1 }));
  await stall.reached;
  t.equal(await call('GET', ignore), undefined);

  stall.release();
  t.equal(await command, 1);
});
