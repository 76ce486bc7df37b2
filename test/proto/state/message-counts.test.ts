/** Counts the messages that an event costs the average member, because each message costs CPU time. */
import t from 'tap';
import { TABLE } from '../../../proto/state/interface.ts';
import { interestKey } from '../../../proto/state/values/interest.ts';
import { KIND } from '../../../proto/state/wire/messages.ts';
import { testSeed } from '../../seed.ts';
import { makeLate } from '../late-host.ts';
import { Cluster } from './cluster.ts';

function formed(size: number): Cluster {
  const cluster = new Cluster(testSeed(), { settleMs: 0, syncIntervalMs: 1e9 });
  cluster.pushPullMs = Infinity;
  for (let i = 0; i < size; i++) cluster.start(`h${i}`);
  cluster.meet();
  cluster.run(31_000);
  return cluster;
}

function write(cluster: Cluster, name: string, key = 0, bytes = 1): void {
  cluster.state(name).put(cluster.now, 0, TABLE.range, Uint8Array.of(key), new Uint8Array(bytes));
}

function cost(cluster: Cluster): { datagrams: number; streams: number } {
  const { sent, hosts } = cluster;
  sent.messages = sent.reliable = 0;
  cluster.run(15_000);
  return { datagrams: (sent.messages - sent.reliable) / hosts.size, streams: sent.reliable / hosts.size };
}

const agree = ({ hosts }: Cluster): boolean =>
  new Set(Array.from(hosts.values(), ({ state }) => state.root(0))).size === 1;

/** Returns a cluster in which every host has a log. */
function settled(size: number): Cluster {
  const cluster = formed(size);
  for (const name of cluster.hosts.keys()) write(cluster, name);
  cluster.run(15_000);
  return cluster;
}

void t.test('40 hosts: a write and a join start no epidemic, but a burst does', async (test) => {
  const cluster = settled(40);
  write(cluster, 'h0', 1);
  test.ok(cost(cluster).datagrams <= 2, 'one update and one acknowledgement');
  cluster.start('new');
  write(cluster, 'new');
  cluster.run(2_000);
  cluster.meet();
  const { datagrams } = cost(cluster);
  test.ok(datagrams <= 7, `a join costs ${datagrams} datagrams`);
  test.ok(agree(cluster));

  cluster.faults.loss = 0.05;
  let forwarded = 0;
  cluster.onDelivery = (bytes) => (forwarded += Number(bytes[2] === KIND.update));
  for (let key = 0; key < 15; key++) write(cluster, 'h1', key, 900);
  cluster.run(2_000);
  test.ok(forwarded > 0 && agree(cluster), 'the burst does not wait for the send rate');
});

void t.test('a changed interest record is only acknowledged', async (test) => {
  const cluster = formed(4);
  for (const { state } of cluster.hosts.values()) {
    state.put(cluster.now, 0, TABLE.interest, interestKey(7), Uint8Array.of(0));
    cluster.run(15_000);
  }
  cluster.state('h3').put(cluster.now, 0, TABLE.interest, interestKey(7), Uint8Array.of(1));
  test.strictSame(cost(cluster), { datagrams: (2 * 3) / 4, streams: 0 });
});

void t.test('30 hosts: only a few sync with a member that returns, but all get its news', async (test) => {
  const cluster = settled(30);
  cluster.crash('h0');
  cluster.hosts.get('h0')!.alive = true;
  cluster.meet();
  const { streams } = cost(cluster);
  test.ok(streams < 1, `${streams} streams`);

  for (const name of cluster.hosts.keys()) cluster.cuts.add(`h0>${name}`);
  write(cluster, 'h0', 1);
  cluster.run(15_000);
  cluster.crash('h0');
  cluster.hosts.get('h0')!.alive = true;
  cluster.heal();
  cluster.run(1_100);
  test.ok(agree(cluster));
});

void t.test(
  '140 hosts: an epidemic reaches all within a second, and is followed by few HEADS',
  async (test) => {
    const cluster = formed(140);
    cluster.faults.loss = 0.02;
    write(cluster, 'h0');
    cluster.run(1_000);
    test.ok(agree(cluster));
    const { datagrams } = cost(cluster);
    test.ok(datagrams < 10, `${datagrams} datagrams`);
  },
);

void t.test('late hosts do not repeat their requests to a slow newcomer, but repair a loss', async (test) => {
  const cluster = settled(40);
  cluster.start('new');
  write(cluster, 'new');
  cluster.run(2_000);
  for (const { lag } of cluster.hosts.values()) {
    lag.members = cluster.hosts.size;
    makeLate(lag, cluster.now);
  }
  let pulls = 0;
  cluster.onDelivery = (bytes) => (pulls += Number(bytes[2] === KIND.pull));
  cluster.faults.latencyMs = 1_200;
  cluster.meet();
  cluster.run(20_000);
  test.ok(pulls <= 40 && agree(cluster), `${pulls} PULLs`);
  write(cluster, 'new', 1);
  test.ok(cost(cluster).datagrams <= 2, 'one update and one acknowledgement');

  cluster.cuts.add('new>h0');
  write(cluster, 'new', 2);
  cluster.run(2_000);
  test.notOk(agree(cluster));
  cluster.cuts.clear();
  cluster.run(7_000);
  test.ok(agree(cluster));
});
