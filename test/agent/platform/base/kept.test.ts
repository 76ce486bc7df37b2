import tap from 'tap';
import { Kept } from '../../../../agent/platform/base/kept.ts';

void tap.test('nothing is read while nobody asks, and once for all who ask', async (t) => {
  let now = 0;
  let reads = 0;
  const kept = new Kept(
    1_000,
    () => Promise.resolve(++reads),
    () => now,
  );
  t.equal(reads, 0);
  t.strictSame(await Promise.all([kept.get(), kept.get()]), [1, 1]);
  now = 999;
  t.equal(await kept.get(), 1);
  now = 1_000;
  t.equal(await kept.get(), 2);
});

void tap.test('what took long is kept longer', async (t) => {
  let now = 0;
  let reads = 0;
  const kept = new Kept(
    1_000,
    () => {
      now += 100;
      return Promise.resolve(++reads);
    },
    () => now,
  );
  await kept.get();
  now = 100 + 1_999;
  t.equal(await kept.get(), 1);
  now = 100 + 2_000;
  t.equal(await kept.get(), 2);
});

void tap.test('waiting during a read does not delay the next read', async (t) => {
  let now = 0;
  let reads = 0;
  const read = (): Promise<number> => {
    now += 4_000;
    return Promise.resolve(++reads);
  };
  const kept = new Kept(
    1_000,
    read,
    () => now,
    () => 0,
  );
  await kept.get();
  now += 1_000;
  t.equal(await kept.get(), 2);
});

void tap.test('the latest answer is there at once, and a failure is tried again', async (t) => {
  let now = 0;
  let fails = true;
  const kept = new Kept(
    10,
    () => (fails ? Promise.reject(new Error('busy')) : Promise.resolve('well')),
    () => now,
  );
  t.equal(kept.latest(), undefined);
  await t.rejects(kept.get(), { message: 'busy' });
  fails = false;
  t.equal(await kept.get(), 'well');
  now = 1_000;
  t.equal(kept.latest(500), undefined, 'an outdated answer is withheld on request');
  t.equal(kept.latest(), 'well');
});
