import tap from 'tap';
import { repeat } from '../../../../agent/platform/cli/repeat.ts';

void tap.test('a late step is followed by a pause of zero, and the interval then resumes', async (t) => {
  const stepsMs = [250, 30];
  let nowMs = 0;
  // Like a real clock, this one advances between two readings.
  t.capture(performance, 'now', () => (nowMs += 0.001));
  const timers = t.capture(globalThis, 'setTimeout', setTimeout);

  await repeat(100, () => {
    const stepMs = stepsMs.shift();
    nowMs += stepMs ?? 0;
    return Promise.resolve(stepMs !== undefined);
  });

  const [afterLate, afterPunctual] = timers().map(({ args: [, delayMs] }) => Number(delayMs));
  t.equal(afterLate, 0, 'Node.js would print a warning for a negative delay');
  t.equal(Math.round(afterPunctual!), 70);
});
