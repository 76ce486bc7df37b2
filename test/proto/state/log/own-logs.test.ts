import t from 'tap';
import { TABLE } from '../../../../proto/state/interface.ts';
import { encodeInterest, interestKey } from '../../../../proto/state/values/interest.ts';
import { testSeed } from '../../../seed.ts';
import { Cluster } from '../cluster.ts';

const VNI = 7;
/** Longer than tombstones are kept. */
const LONG_MS = 15 * 60_000;

/** Hosts "a" and "b" are attached, and "a" has the record 1. */
function attachedPair(seed: number): Cluster {
  const cluster = new Cluster(seed);
  for (const name of ['a', 'b']) cluster.start(name, [VNI]);
  cluster.meet();
  write(cluster, 1);
  cluster.run(60_000);
  return cluster;
}

function write(cluster: Cluster, key: number): void {
  cluster.state('a').put(cluster.now, VNI, TABLE.aliases, Uint8Array.of(key), Uint8Array.of(key));
}

function attach(cluster: Cluster, name: string): void {
  cluster.state(name).put(cluster.now, 0, TABLE.interest, interestKey(VNI), encodeInterest());
}

function detach(cluster: Cluster, name: string): void {
  cluster.state(name).delete(cluster.now, 0, TABLE.interest, interestKey(VNI));
}

const hasLogs = (cluster: Cluster, name: string): boolean => cluster.state(name).root(VNI) !== 0n;

const keysOn = (cluster: Cluster, name: string): number[] =>
  Array.from(cluster.state(name).records(VNI, TABLE.aliases), ({ key }) => key[0]!);

void t.test(
  'the log of a network is dropped after all hosts have left, and can be used again',
  async (test) => {
    const cluster = attachedPair(testSeed());
    detach(cluster, 'a');
    cluster.run(LONG_MS);
    test.ok(hasLogs(cluster, 'a'), 'an attached host may still ask for the log');

    detach(cluster, 'b');
    cluster.run(LONG_MS);
    test.notOk(hasLogs(cluster, 'a'));
    test.notOk(hasLogs(cluster, 'b'));

    for (const name of ['a', 'b']) attach(cluster, name);
    write(cluster, 2);
    cluster.run(1_000);
    test.same(keysOn(cluster, 'b'), [2]);
    test.equal(cluster.state('a').root(VNI), cluster.state('b').root(VNI));
  },
);

void t.test('a host that has slept with an old copy of a dropped log gets the new records', async (test) => {
  const cluster = attachedPair(testSeed());
  const { epoch } = cluster.state('a');
  cluster.crash('b');
  detach(cluster, 'a');
  cluster.run(25 * 3_600_000);
  test.notOk(hasLogs(cluster, 'a'));

  attach(cluster, 'a');
  write(cluster, 2);
  cluster.run(60_000);
  cluster.hosts.get('b')!.alive = true;
  cluster.meet();
  cluster.run(60_000);

  test.same(keysOn(cluster, 'b'), [2]);
  test.equal(cluster.state('a').epoch, epoch);
  for (const name of ['a', 'b']) test.notOk(cluster.state(name).counters().get('divergence'));
});
