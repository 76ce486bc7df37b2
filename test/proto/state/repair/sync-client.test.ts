/** When hosts that agree compare their logs. */
import t from 'tap';
import { testSeed } from '../../../seed.ts';
import { Cluster } from '../cluster.ts';

const NETWORKS = [7, 8, 9];
const INTERVALS = 60;
const INTERVAL_MS = 30_000;

/** For each host and scope, while nothing changes. */
function exchanges(pushPullMs: number): number {
  const cluster = new Cluster(testSeed());
  cluster.pushPullMs = pushPullMs;
  for (const name of ['a', 'b', 'c', 'd', 'e']) cluster.start(name, NETWORKS);
  cluster.meet();
  cluster.run(2 * INTERVAL_MS);
  const before = cluster.sent.reliable;
  cluster.run(INTERVALS * INTERVAL_MS);
  return (cluster.sent.reliable - before) / 2 / cluster.hosts.size / (NETWORKS.length + 1);
}

void t.test('without push/pull, each scope is compared once an interval', async (test) => {
  const count = exchanges(Infinity);
  test.ok(Math.abs(count - INTERVALS) < 3, `${count} exchanges`);
});

void t.test('equal roots replace most periodic syncs, but not all', async (test) => {
  const count = exchanges(INTERVAL_MS / 3);
  test.ok(count >= 4 && count < 8, `${count} exchanges`);
});
