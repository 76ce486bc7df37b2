/** A queue that shrinks belongs to a busy server, and not to a hung one. */
import tap from 'tap';
import { listenerRemark } from '../../../../agent/inspect/explain/listeners.ts';

async function remarkFor(...queues: number[]): Promise<string | undefined> {
  const listener = { address: new Uint8Array(4), port: 80, inode: 1, backlog: 128 };
  const read = () => Promise.resolve([{ ...listener, queued: queues.shift()! }]);
  return (await listenerRemark(read, { name: 'db', ip: '10.0.0.2', protocol: 'tcp', port: 80 }))?.detail;
}

void tap.test('only a queue that never shrinks is reported', async (t) => {
  t.equal(await remarkFor(3, 0), undefined);
  t.equal(await remarkFor(3, 5, 5, 7, 6), undefined);
  t.match(await remarkFor(3, 5, 5, 7, 7), /does not accept connections: 7 are waiting\.$/);
});
