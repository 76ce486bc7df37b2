/** Records of other hosts that arrive while the disk is full. */
import { mock } from 'node:test';
import t from 'tap';
import { RecordTimer } from '../../../../agent/overlay/networks/record-timer.ts';
import { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { recordingLog } from '../../recording-log.ts';

void t.test('a failed write is repeated without further changes, and logged once', async (test) => {
  const { log, lines } = recordingLog();
  let writes = 0;
  const writeLater = (_: object, onWritten: (error?: Error) => void): void =>
    onWritten(++writes < 3 ? new OverlaydError('OVL_STATE_DIR', 'the disk is full') : undefined);
  const storedAtSteps: boolean[] = [];
  const step = (): void => {
    if (writes === 0) timer.keep({}, 'later');
    storedAtSteps.push(timer.isStored);
  };
  mock.timers.enable({ apis: ['setTimeout'] });
  const timer = new RecordTimer<object>({
    protocol: { step, nextDeadline: () => Infinity },
    file: { write: () => test.fail('a step waits for the disk'), writeLater },
    subject: 'networks',
    log,
  });
  timer.step();
  for (let ticks = 0; ticks < 5; ticks++) mock.timers.tick(10_000);
  timer.close();
  mock.timers.reset();
  test.same([writes, lines.length], [3, 1]);
  test.same(storedAtSteps, [false, true], 'a further step announces the stored records');
});
