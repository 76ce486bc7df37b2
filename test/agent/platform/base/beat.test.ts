/** One timer for all regular work. */
import { mock } from 'node:test';
import t from 'tap';
import { everySeconds } from '../../../../agent/platform/base/beat.ts';
import { Signal, polled, watchBatched } from '../../../../agent/platform/base/signal.ts';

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
  const end = watchBatched([polled(() => version)], () => looks++);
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
  const end = watchBatched([], () => looks++, { seconds: 5, auditSeconds: 60, isPending: () => isPending });
  mock.timers.tick(20_000);
  test.equal(looks, 4);
  isPending = false;
  mock.timers.tick(120_000);
  test.equal(looks, 6);
  end();
});

void t.test('many signals in one interval cause one run, and none after unwatching', async (test) => {
  const [first, second] = [new Signal(), new Signal<string>()];
  let runs = 0;
  const unwatch = watchBatched([first, second], () => runs++);
  mock.timers.tick(3_000);
  test.equal(runs, 1, 'the initial run');
  first.emit();
  second.emit('change');
  first.emit();
  test.equal(runs, 1, 'the work waits for the end of the interval');
  mock.timers.tick(3_000);
  test.equal(runs, 2);
  unwatch();
  first.emit();
  mock.timers.tick(3_000);
  test.equal(runs, 2);
  test.notOk(first.isWatched || second.isWatched);
});

void t.test('an audit logs its repair, unless a late signal explains the change', async (test) => {
  const lines: string[] = [];
  const log = { warn: (_: unknown, message: string) => lines.push(message) } as never;
  const changed = new Signal();
  let [wanted, applied] = [1, 0];
  const apply = () => applied !== (applied = wanted);
  const unwatch = watchBatched([changed], apply, { audit: { subject: 'the rows', log } });
  mock.timers.tick(1_000);
  wanted++;
  changed.emit();
  mock.timers.tick(601_000);
  test.equal(lines.length, 0, 'the first run, a signalled run and an idle audit log nothing');
  wanted++;
  mock.timers.tick(600_000);
  test.equal(applied, wanted, 'the audit has applied the change');
  changed.emit();
  mock.timers.tick(1_000);
  test.equal(lines.length, 0, 'the signal was only late');
  wanted++;
  mock.timers.tick(605_000);
  test.strictSame(lines, ['an audit had to correct the rows; please report this']);
  unwatch();
});
