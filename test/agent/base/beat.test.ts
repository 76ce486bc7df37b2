/** One timer for all regular work. */
import { mock } from 'node:test';
import t from 'tap';
import { afterChange, everySeconds } from '../../../agent/base/beat.ts';

t.beforeEach(() => mock.timers.enable({ apis: ['setInterval'] }));
t.afterEach(() => mock.timers.reset());

void t.test('each at its own pace, until it is ended', (test) => {
  const seen: string[] = [];
  const ends = [everySeconds(1, () => seen.push('each')), everySeconds(2, () => seen.push('second'))];
  mock.timers.tick(4_000);
  test.equal(seen.filter((what) => what === 'each').length, 4);
  test.equal(seen.filter((what) => what === 'second').length, 2);
  ends[0]!();
  mock.timers.tick(2_000);
  test.equal(seen.length, 7);
  ends[1]!();
  mock.timers.tick(2_000);
  test.equal(seen.length, 7);
  test.end();
});

void t.test('after a change, and every ten minutes without one', (test) => {
  let version = 0;
  let looks = 0;
  const end = afterChange(
    () => version,
    () => looks++,
  );
  mock.timers.tick(5_000);
  test.equal(looks, 1, 'the first look');
  version = 1;
  mock.timers.tick(5_000);
  test.equal(looks, 2);
  mock.timers.tick(595_000);
  test.equal(looks, 2);
  mock.timers.tick(1_000);
  test.equal(looks, 3, 'nothing changed');
  end();
  test.end();
});

void t.test('each time while something is pending, else at its own audits', async (test) => {
  let isPending = true;
  let looks = 0;
  const end = afterChange(
    () => 0,
    () => looks++,
    { seconds: 5, auditSeconds: 60, isPending: () => isPending },
  );
  mock.timers.tick(20_000);
  test.equal(looks, 4);
  isPending = false;
  mock.timers.tick(120_000);
  test.equal(looks, 6);
  end();
});
