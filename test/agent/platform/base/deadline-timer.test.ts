/** One call for each deadline, however often it is set. */
import { mock } from 'node:test';
import t from 'tap';
import { DeadlineTimer } from '../../../../agent/platform/base/deadline-timer.ts';

void t.test('the same deadline counts again after it came, and after a stop', async (test) => {
  mock.timers.enable({ apis: ['setTimeout'] });
  let calls = 0;
  const timer = new DeadlineTimer(() => calls++);
  const callsAfter = (...deadlines: number[]): number => {
    calls = 0;
    for (const deadline of deadlines) timer.arm(deadline);
    mock.timers.tick(10);
    return calls;
  };
  const seen = [callsAfter(0, 0), callsAfter(0), callsAfter(0, Infinity), callsAfter(0, Infinity, 0)];
  mock.timers.reset();
  test.same(seen, [1, 1, 0, 1]);
});

void t.test('armWithin brings the deadline forward, and never postpones it', async (test) => {
  mock.timers.enable({ apis: ['setTimeout'] });
  let calls = 0;
  const timer = new DeadlineTimer(() => calls++);
  for (const delayMs of [50_000, 5, 50_000]) timer.armWithin(delayMs);
  mock.timers.tick(10);
  mock.timers.reset();
  test.equal(calls, 1);
});
