/** The proxy thread collects garbage only when closed connections have left some. */
import tap from 'tap';
import { isWorthCollecting } from '../../../../../agent/overlay/ports/proxy/idle-collection.ts';

const MB = 1_000_000;

void tap.test('a collection follows connections that have closed', async (t) => {
  const idle = { heapBytes: 6 * MB, connections: 0 };
  const busy = { heapBytes: 16 * MB, connections: 2_000 };
  t.notOk(isWorthCollecting(idle, { ...idle, heapBytes: 7 * MB }), 'a few requests');
  t.ok(isWorthCollecting(idle, { ...busy, connections: 0 }), 'a burst between two checks');
  t.notOk(isWorthCollecting(idle, busy), 'connections that are still open');
  t.ok(isWorthCollecting(busy, { ...busy, connections: 10 }), 'connections that the last collection kept');
});
