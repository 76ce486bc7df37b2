import t from 'tap';
import { Lag } from '../../proto/lag.ts';
import { makeLate } from './late-host.ts';

function lagAmong(members: number): Lag {
  const lag = new Lag();
  lag.members = members;
  return lag;
}

/** The times within an hour at which a host with one delay in each period is cautious. */
function cautiousTimes(delayMs: number, periodMs: number, lag = lagAmong(40)): number[] {
  const times = [];
  for (let now = periodMs; now < 3_600_000; now += periodMs) {
    lag.note(now, delayMs);
    if (lag.isCautious(now)) times.push(now);
  }
  return times;
}

void t.test('one stall makes no host cautious, however many timers notice it', async (test) => {
  for (const stallMs of [300, 1_300, 19_000, 60_000]) {
    const lag = lagAmong(40);
    for (let timer = 0; timer < 50; timer++) lag.note(timer, stallMs + timer);
    test.notOk(lag.isCautious(50), `${stallMs} ms`);
  }
});

void t.test('occasional stalls make no host cautious', async (test) => {
  test.equal(cautiousTimes(500, 10_000).length, 0);
  test.equal(cautiousTimes(5_000, 30_000).length, 0);
});

void t.test('lasting lateness makes a host of a large cluster cautious early', async (test) => {
  test.equal(cautiousTimes(500, 1_000)[0], 3_000);
  test.equal(cautiousTimes(100, 200)[0], 2_200);
  test.equal(cautiousTimes(9_000, 9_100)[0], 3 * 9_100);
  test.equal(cautiousTimes(500, 1_000, lagAmong(31)).length, 0);
});

void t.test('caution ends a minute after even a long shortage', async (test) => {
  const lag = lagAmong(40);
  const endMs = cautiousTimes(900, 1_000, lag).at(-1)!;
  lag.note(endMs + 30_000, 100);

  test.ok(lag.isCautious(endMs + 59_000));
  test.notOk(lag.isCautious(endMs + 60_000));
});

void t.test('single delays renew the caution for ten minutes after a shortage', async (test) => {
  const lag = lagAmong(40);
  makeLate(lag, 0);
  test.strictSame(cautiousTimes(200, 190_000, lag), [190_000, 380_000, 570_000]);
});
