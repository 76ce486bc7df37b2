/** A leave is valid only with the host's own leave record. */
import t from 'tap';
import { decodeMessage, encodePull } from '../../../proto/state/wire/messages.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import type { State } from '../../../proto/state/replica/state.ts';
import { encodeEndpoint } from '../../../proto/state/values/endpoint.ts';
import { macKey, macKeyHex } from '../../../proto/state/values/mac.ts';
import { TABLE_LEAVE } from '../../../proto/state/records/record.ts';
import { recordsOf } from '../../../proto/state/records/block.ts';
import { testSeed } from '../../seed.ts';
import { Cluster } from './cluster.ts';

const VNI = 4096;
const MAC = 0x02_00_00_00_00_01;

const owners = (state: State): string[] =>
  state.claims(VNI, TABLE.endpoint, macKeyHex(MAC)).map((c) => (c.held ? `${c.owner} held` : c.owner));

/** Three hosts that know each other, and a MAC on a. */
function three(): Cluster {
  const cluster = new Cluster(testSeed());
  cluster.pushPullMs = 3_000;
  for (const name of ['a', 'b', 'c']) cluster.start(name, [VNI]);
  cluster.meet();
  cluster.run(3_000);
  const value = encodeEndpoint({ mobility: 0, ips: [], flags: 0, name: '' });
  cluster.state('a').put(cluster.now, VNI, TABLE.endpoint, macKey(MAC), value);
  cluster.run(100);
  return cluster;
}

/** The leave record of a, as sent to one peer, without delivering anything. */
function goodbyeOf(cluster: Cluster): Uint8Array {
  const a = cluster.state('a');
  a.announceLeave(cluster.now);
  const all = [];
  for (let out = a.pollTransmit(); out !== undefined; out = a.pollTransmit()) all.push(out.bytes);
  const found = all.find((bytes) => {
    const message = decodeMessage(bytes, 0);
    if (message.kind !== 'update') return false;
    return message.update.blocks.flatMap(recordsOf).some(({ table }) => table === TABLE_LEAVE);
  });
  if (found === undefined) throw new Error('no good-bye among what a sent');
  return found;
}

void t.test('a leave reported only by membership holds the records until the host returns', async (test) => {
  const cluster = three();
  const b = cluster.state('b');
  const before = cluster.state('c').root(VNI);
  cluster.sayLeft('a');
  test.same(owners(b), ['a held']);
  test.equal(b.counters().get('left-unsigned'), 1);
  cluster.meet();
  test.same(owners(b), ['a']);
  test.equal(b.root(VNI), before);
});

void t.test('a host that left without a leave record is removed like a dead one', async (test) => {
  const cluster = three();
  cluster.hosts.get('a')!.alive = false;
  cluster.sayLeft('a');
  cluster.run(59_000);
  test.same(owners(cluster.state('b')), ['a held']);
  cluster.run(2_000);
  test.same(owners(cluster.state('b')), []);
});

void t.test('a leave record that arrives after the membership event ends the hold', async (test) => {
  const cluster = three();
  const bytes = goodbyeOf(cluster);
  const b = cluster.state('b');
  cluster.sayLeft('a');
  test.same(owners(b), ['a held']);
  b.handleMessage(cluster.now, 'c', bytes);
  test.same(owners(b), []);
  test.equal(b.counters().get('goodbyes'), 1);
});

void t.test('any host can forward a leave record', async (test) => {
  const cluster = three();
  const bytes = goodbyeOf(cluster);
  cluster.hosts.get('a')!.alive = false;
  cluster.state('b').handleMessage(cluster.now, 'a', bytes);
  cluster.sayLeft('a');
  test.same(owners(cluster.state('c')), ['a held']);
  cluster.run(20_000);
  test.same(owners(cluster.state('c')), [], 'before the hold is over');
  test.equal(cluster.state('c').counters().get('goodbyes'), 1);
});

void t.test('a PULL for an ended log is answered with the leave record', async (test) => {
  const cluster = three();
  const bytes = goodbyeOf(cluster);
  const b = cluster.state('b');
  b.handleMessage(cluster.now, 'a', bytes);
  while (b.pollTransmit() !== undefined);
  const { epoch } = cluster.state('a');
  b.handleMessage(cluster.now, 'c', encodePull({ scope: 0, owner: 'a', epoch }, 0));
  const answer = b.pollTransmit();
  test.equal(answer?.to, 'c');
  cluster.state('c').handleMessage(cluster.now, 'b', answer!.bytes);
  test.same(owners(cluster.state('c')), []);
});

void t.test('an old leave record does not affect a new epoch', async (test) => {
  const cluster = three();
  const bytes = goodbyeOf(cluster);
  cluster.state('b').handleMessage(cluster.now, 'a', bytes);
  cluster.state('c').handleMessage(cluster.now, 'a', bytes);
  cluster.sayLeft('a');
  test.same(owners(cluster.state('b')), []);
  cluster.state('a').renew(cluster.now);
  cluster.meet();
  cluster.run(5_000);
  test.same(owners(cluster.state('b')), ['a']);
  cluster.start('d', [VNI]);
  cluster.meet();
  for (const name of ['b', 'c', 'd']) cluster.state(name).handleMessage(cluster.now, 'c', bytes);
  cluster.run(5_000);
  for (const name of ['b', 'c', 'd']) {
    test.same(owners(cluster.state(name)), ['a'], name);
    test.equal(cluster.state(name).root(0), cluster.state('a').root(0));
  }
});
