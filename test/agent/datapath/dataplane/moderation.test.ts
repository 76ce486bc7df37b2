import t from 'tap';
import { InterruptModeration } from '../../../../agent/datapath/dataplane/packet-thread/moderation.ts';

const SMALL = 118;

void t.test('a backlog of small frames starts it, an interval with few ends it', async (test) => {
  const moderation = new InterruptModeration();
  const note = (frames: number, isEmpty: boolean): boolean =>
    moderation.note(frames, frames * SMALL, isEmpty);
  test.notOk(note(255, true), 'fewer than a backlog');
  for (let batch = 0; batch < 4; batch++) test.notOk(note(64, false), 'more are waiting');
  test.ok(note(0, true), 'all were read');
  test.ok(note(128, true));
  test.notOk(note(127, true));
  test.notOk(note(128, true), 'it takes a backlog again');
});

void t.test('large frames do not count, nor does what little comes between them', async (test) => {
  const moderation = new InterruptModeration();
  test.notOk(moderation.note(1_000, 1_000 * 1_514, true));
  for (let look = 0; look < 100; look++) test.notOk(moderation.note(5, 5 * SMALL, true));
});
