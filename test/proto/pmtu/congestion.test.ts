/** A full queue lowers no path MTU, and does not hide a path that really narrows. */
import t from 'tap';
import { SeededRng } from '../../../proto/rng.ts';
import { testSeed } from '../../seed.ts';
import { IS_SOAK, withSoak } from '../../soak.ts';
import { Link } from './link.ts';
import { Queue } from './queue.ts';
import type { QueueOptions } from './queue.ts';

const SEED = testSeed(20270102);
const LINES = withSoak([{ megabits: 10, depthMs: 50 }], [{ megabits: 2, depthMs: 200 }]);
const SENDERS = [
  { sender: 'even', load: 1.2, packetBytes: 1_382 },
  { sender: 'random', load: 1.5, packetBytes: 1_000 },
  { sender: 'tcp', load: 1, packetBytes: 1_500 },
] as const;
const FLOOD = { counts: 'bytes', megabits: 30, sender: 'even', packetBytes: 1_382 } as const;
t.comment(`seed ${SEED}`);

/** A link whose queue is full from `afterMs` on. */
function congested(options: QueueOptions, isBusy: boolean, afterMs = 3_000, seed = SEED): Link {
  const link = new Link({ seed, mtu: 1500, delayMs: 5 });
  link.isBusy = isBusy;
  link.run(afterMs);
  link.queue = new Queue(link.now - 20 * options.depthMs, new SeededRng(seed), options);
  return link;
}

function keepsMtu(link: Link, forMs: number): boolean {
  link.run(forMs, () => link.path.mtu < 1500);
  return link.path.mtu === 1500 && link.queue!.drops > 0;
}

for (const line of LINES)
  for (const counts of ['bytes', 'packets'] as const)
    for (const traffic of SENDERS) {
      const options = { ...line, ...traffic, counts };

      void t.test(`${line.megabits} Mbit/s, a queue of ${counts}, ${traffic.sender} traffic`, async (sub) => {
        sub.ok(keepsMtu(congested(options, true), 120_000), 'the MTU stays under traffic of the overlay');
        sub.ok(keepsMtu(congested(options, false), 300_000), 'the MTU stays under other traffic');
        sub.ok(keepsMtu(congested(options, true, 0), 20_000), 'the MTU stays when the host starts');

        for (const narrowsBehindQueue of [false, true]) {
          const link = congested(options, true);
          link.run(10_000);
          Object.assign(link, { mtu: 1400, narrowsBehindQueue });
          // Only a round whose ballast passes the queue counts, so the time has a long tail.
          const tookMs = link.run(1_200_000, () => link.path.mtu <= 1400);
          const { mtu } = link.path;
          sub.ok(mtu <= 1400 && mtu >= 1200, `a narrowing gives ${mtu} after ${Math.round(tookMs)} ms`);
        }
      });
    }

void t.test(
  'the start of a flood hardly ever lowers the MTU, whatever room it leaves in the queue',
  async (sub) => {
    const rng = new SeededRng(SEED);
    const floods = Array.from({ length: IS_SOAK ? 3_000 : 100 }, (): QueueOptions => {
      const [load, depthMs] = [1.1 + rng.float(), 10 + 10 * rng.float()];
      return { ...FLOOD, load, depthMs };
    });
    const lowering = floods.filter((flood) => !keepsMtu(congested(flood, true), 3_000));
    // About one flood in 18,000 drops every large probe of a trial. Four in 3,000 would be chance once in
    // 35,000 runs.
    sub.ok(lowering.length <= floods.length / 1_000, `${lowering.length} floods lower the MTU`, { lowering });
  },
);

void t.test('a flood that passes only the ballast of five rounds in a row lowers no MTU', async (sub) => {
  const flood = { ...FLOOD, load: 2.0759874634910376, depthMs: 10.266446797177196 };
  sub.ok(keepsMtu(congested(flood, true, 3_000, 303_207_714), 3_000));
});

void t.test('a queue that never has room for a large probe postpones the decision', async (sub) => {
  const flood = { sender: 'even', load: 1.2, packetBytes: 600 } as const;
  const link = congested({ megabits: 10, depthMs: 50, counts: 'bytes', ...flood }, true);
  sub.ok(keepsMtu(link, 300_000));
  sub.ok(link.sent.bytes / 300 < 4_000, `the probes slow down: ${link.sent.bytes} bytes in five minutes`);

  Object.assign(link, { mtu: 1400, queue: undefined });
  link.run(20_000);
  sub.ok(link.path.mtu <= 1400, 'a narrowing is found once the queue has drained');
});

void t.test('a narrowing is found on a line that the probes themselves fill', async (sub) => {
  const trickle = { sender: 'random', load: 0.1, packetBytes: 200 } as const;
  for (const depthMs of [500, 3_000]) {
    const link = congested({ megabits: 0.064, depthMs, counts: 'bytes', ...trickle }, false, 0);
    link.run(300_000, () => link.path.mtu < 1500);
    sub.equal(link.path.mtu, 1500);

    Object.assign(link, { mtu: 1400, narrowsBehindQueue: true });
    link.a.noteTraffic(link.now, 'b', 1_500);
    const tookMs = link.run(300_000, () => link.path.mtu <= 1400);
    sub.ok(link.path.mtu <= 1400, `${link.path.mtu} after ${Math.round(tookMs)} ms`);
  }
});
