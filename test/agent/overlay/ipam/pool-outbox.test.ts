/** A host gives addresses to another one while its disk is stalled or full. */
import { mkdirSync, rmdirSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import type { Test } from 'tap';
import { stallNext, writerFor } from '../../platform/store/stalled-disk.ts';
import { BLUE, PoolHosts } from './pool-hosts.ts';

/** Host a owns the whole subnet, and b has asked for its first address. */
function askedDonor(t: Test) {
  const cluster = new PoolHosts(t.testdir());
  cluster.ephemeral.add('b');
  const a = cluster.start('a');
  const b = cluster.start('b');
  cluster.run(5_000);
  const writer = writerFor(t, a.directory);
  const asked = b.handOut.request('blue', { family: 4 });
  const run = async (): Promise<void> => {
    for (let step = 0; step < 30; step++) {
      cluster.run(200);
      await writer.drained();
    }
  };
  return { cluster, a, asked, run, hasRange: () => b.pool.pool.view.allocation.own.length > 0 };
}

void tap.test('a donor announces a transfer only when it is on disk', async (t) => {
  const { cluster, asked, run, hasRange } = askedDonor(t);
  const stall = stallNext('rename');
  cluster.run(3_000);
  await stall.reached;
  cluster.run(3_000);
  t.notOk(hasRange());

  stall.release();
  await run();
  t.match(await asked, /^10\.42\.0\./);
});

void tap.test('a local allocation overtakes a stalled save, and the file keeps both changes', async (t) => {
  const { cluster, a, asked, run } = askedDonor(t);
  const stall = stallNext('rename');
  cluster.run(1_000);
  await stall.reached;
  const own = await a.handOut.request('blue', { family: 4 });
  stall.release();
  await run();
  t.not(await asked, own);

  const { pool } = cluster.start('a').pool;
  t.equal(pool.space.used.size, 1);
  t.strictSame(pool.view.allocation.own, a.pool.pool.view.allocation.own);
});

void tap.test('a donor with a full disk announces nothing, logs once, and recovers', async (t) => {
  const { a, asked, run, hasRange } = askedDonor(t);
  const obstacle = join(a.directory, 'ranges', `${BLUE.id}-4.json.new`);
  mkdirSync(obstacle);
  await run();
  t.notOk(hasRange());
  t.match(a.lines, { length: 1, 0: { message: 'address ranges could not be saved' } });

  rmdirSync(obstacle);
  await run();
  t.match(await asked, /^10\.42\.0\./);
});
