/** Confirmations follow the traffic: they are a small share of it, and still find a narrowed path. */
import t from 'tap';
import { testSeed } from '../../seed.ts';
import { Link } from './link.ts';

const SEED = testSeed(20270102);
const RUNS = 20;
t.comment(`seed ${SEED}`);

function settledLink(run: number): Link {
  const link = new Link({ seed: SEED + run, mtu: 1500, delayMs: 5 });
  link.run(5_000);
  return link;
}

function sendEachSecond(link: Link, bytes: number, seconds: number): void {
  for (let i = 0; i < seconds; i++) {
    link.a.noteTraffic(link.now, 'b', bytes);
    link.run(1_000);
  }
}

/** The longest time to find a narrowing that happens after `prepare`, without any further traffic. */
function worstDetectionMs(prepare: (link: Link, run: number) => void): number {
  const times = Array.from({ length: RUNS }, (_, run) => {
    const link = settledLink(run);
    prepare(link, run);
    link.mtu = 1400;
    return link.run(60_000, () => link.path.mtu <= 1400);
  });
  return Math.round(Math.max(...times));
}

void t.test('probes are a small share of light traffic', async (sub) => {
  for (const bytes of [1_000, 5_000, 20_000]) {
    const link = settledLink(0);
    const before = link.sent.bytes;
    sendEachSecond(link, bytes, 600);
    const perSecond = Math.round((link.sent.bytes - before) / 600);
    sub.ok(perSecond < bytes * 0.16, `${perSecond} B/s beside ${bytes} B/s`);
  }
});

void t.test('a transfer that stalls at once has its narrowed path found within a second', async (sub) => {
  const tookMs = worstDetectionMs((link, run) => {
    link.isBusy = true;
    link.run(3_000 + run * 333);
    link.isBusy = false;
  });
  sub.ok(tookMs < 1_000, `${tookMs} ms`);
});

void t.test('a search does not use up the confirmations of a stalled transfer', async (sub) => {
  const tookMs = worstDetectionMs((link) => {
    link.mtu = 1450;
    link.a.noteTraffic(link.now, 'b', 100_000);
    link.run(10_000, () => link.path.mtu === 1450 && link.path.state === 'complete');
  });
  sub.ok(tookMs < 1_000, `${tookMs} ms`);
});

void t.test('a single large packet has a quiet path confirmed at once', async (sub) => {
  const tookMs = worstDetectionMs((link, run) => {
    sendEachSecond(link, 1_000, 1);
    link.run(12_000 + run * 1_700);
    link.a.noteTraffic(link.now, 'b', 1_500);
  });
  sub.ok(tookMs < 1_000, `${tookMs} ms`);
});

void t.test('beside heartbeats, a larger request has the path confirmed sooner', async (sub) => {
  for (const [bytes, withinMs] of [
    [1_500, 10_500],
    [15_000, 1_500],
  ] as const) {
    const tookMs = worstDetectionMs((link, run) => {
      sendEachSecond(link, 1_000, 30 + run);
      link.a.noteTraffic(link.now, 'b', bytes);
    });
    sub.ok(tookMs < withinMs, `${bytes} bytes: ${tookMs} ms`);
  }
});
