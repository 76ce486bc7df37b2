import t from 'tap';
import { array, assert, boolean, nat, property, record } from 'fast-check';
import { GONE_KEEP_MS, GONE_MAX, NETWORKS_MAX, NetworkRegistry } from '../../../proto/networks/registry.ts';
import { confirmationLabels, expectedProtections } from '../../../proto/networks/fixed-protections.ts';
import {
  distinctLabels,
  lastProtections,
  supersedes,
  withFixedLabels,
} from '../../../proto/networks/last-protection.ts';
import type { GoneNetwork } from '../../../proto/state/values/network-gone.ts';
import { RepublishPlanner } from '../../../proto/networks/republish-planner.ts';
import { withMissedUpdates } from '../../../proto/networks/successors.ts';
import type { MadeNetwork } from '../../../proto/state/values/network.ts';
import { testSeed } from '../../seed.ts';

const NOW = 1_700_000_000_000;
const idOf = (i: number): string => i.toString(16).padStart(32, '0');

function network(i: number, revision = 0, more: Partial<MadeNetwork> = {}): MadeNetwork {
  return {
    name: `net${i}`,
    vni: 5_000 + i,
    subnet: '10.43.0.0/20',
    gateway: '',
    mtu: 1_450,
    encrypted: false,
    ...more,
    made: {
      id: idOf(i),
      creator: 'a',
      hlc: BigInt(i),
      revision,
      subnet6: '',
      gateway6: '',
      internal: false,
      labels: {},
      chosen: { vni: true, subnet: true, mtu: true },
      ...more.made,
    },
  };
}

void t.test('a removed network does not come back, whatever the order of records', async (test) => {
  const step = record({ i: nat(3), revision: nat(2), vni: nat(1), isGone: boolean() });
  const law = property(array(step, { maxLength: 20 }), nat(), (steps, seed) => {
    const run = (order: typeof steps): string => {
      const registry = new NetworkRegistry();
      for (const { i, revision, vni, isGone } of order) {
        if (isGone) registry.remove(idOf(i), { atMs: NOW, name: 'x', by: 'a' }, NOW);
        else registry.merge(network(i, revision, { vni: 5_000 + vni }));
      }
      const { made, gone } = registry.saved();
      const texts = made.map((each) => `${each.made.id} ${each.made.revision} ${each.vni}`);
      return [...texts, ...gone.map(({ id }) => `gone ${id}`)].sort().join('\n');
    };
    const shuffled = [...steps].sort(
      (a, b) => ((a.i + seed) % 3) - ((b.i + seed) % 3) || a.revision - b.revision,
    );
    return run(steps) === run(shuffled) && run(steps) === run([...steps, ...steps]);
  });
  await test.resolves(assert(law, { seed: testSeed() }));
});

void t.test('the numbers of networks and removals are limited, and removals expire', async (test) => {
  const registry = new NetworkRegistry();
  for (let i = 0; i < NETWORKS_MAX; i++) registry.merge(network(i));
  test.notOk(registry.merge(network(NETWORKS_MAX)), 'no room');
  test.equal(registry.counters().get('networks-full'), 1);
  test.ok(registry.merge(network(0, 1)), 'one that is known may change');
  for (let i = 0; i <= GONE_MAX; i++)
    registry.remove(idOf(i), { atMs: NOW + i, name: 'x', by: 'a' }, NOW + GONE_MAX);
  test.equal(registry.gone.size, GONE_MAX);
  test.notOk(registry.gone.has(idOf(0)), 'the oldest is forgotten');
  test.equal(registry.made.size, 0);
  registry.forgetOld(NOW + GONE_MAX + GONE_KEEP_MS + 1);
  test.equal(registry.gone.size, 0);
  test.notOk(
    registry.remove(idOf(1), { atMs: NOW, name: 'x', by: 'a' }, NOW + GONE_KEEP_MS + 1),
    'too old to take',
  );
  registry.remove(idOf(1), { atMs: NOW + 10 * GONE_KEEP_MS, name: 'x', by: 'a' }, NOW);
  test.equal(registry.gone.get(idOf(1))?.atMs, NOW, 'a date in the future is not believed');
});

void t.test('malformed definitions of other hosts are refused', async (test) => {
  const registry = new NetworkRegistry();
  const bad: Partial<MadeNetwork>[] = [
    { name: '../etc' },
    { name: '' },
    { name: '$(reboot)' },
    { mtu: 20 },
    { subnet: '10.0.0.0/99' },
    { subnet: 'fd00::/64' },
    { gateway: 'here' },
    { made: { ...network(1).made, subnet6: '10.0.0.0/8' } },
    { made: { ...network(1).made, gateway6: '\u001B[2J' } },
  ];
  for (const more of bad) test.notOk(registry.merge(network(1, 0, more)), Object.keys(more).join());
  test.equal(registry.counters().get('bad-network'), bad.length);
});

void t.test('two hosts announce each shared record, and further ones withdraw it', async (test) => {
  const live = ['a', 'b', 'c', 'd'];
  const item = { key: 'x', author: 'd' };
  const plan = (self: string, now: number, hosts: readonly string[], who = live): string => {
    const planner = new RepublishPlanner(0);
    planner.plan(Math.min(now, 20_000), [item], {
      self,
      live: who,
      announcers: new Map([['x', new Set(hosts)]]),
    });
    const { announce, withdraw } = planner.plan(now, [item], {
      self,
      live: who,
      announcers: new Map([['x', new Set(hosts)]]),
    });
    return announce.length > 0 ? 'announce' : withdraw.length > 0 ? 'withdraw' : '-';
  };
  test.equal(plan('d', 0, []), 'announce', 'its author at once');
  test.equal(plan('a', 5_000, ['d']), '-', 'others wait after their start');
  test.equal(plan('a', 20_000, ['d']), 'announce', 'the first by name besides');
  test.equal(plan('b', 90_000, ['d', 'a']), '-', 'two are enough');
  test.equal(plan('c', 90_000, ['a', 'c', 'd']), 'withdraw', 'three are too many');
  test.equal(plan('c', 30_000, ['a', 'c', 'd']), '-', 'but not at once');
  test.equal(plan('c', 90_000, ['c', 'd']), '-', 'and not before the one whose turn it is');
  test.equal(plan('d', 90_000, ['a', 'b', 'd']), '-', 'its author goes on');
  test.equal(plan('b', 20_000, ['a'], ['a', 'b', 'c']), 'announce', 'its author is dead: the second by name');
  test.equal(plan('c', 90_000, ['c'], ['a', 'b', 'c']), '-', 'one that knows alone goes on');
});

void t.test('a known network is removed whatever the date of its removal', async (test) => {
  const registry = new NetworkRegistry();
  for (let i = 1; i <= GONE_MAX; i++) registry.remove(idOf(i), { atMs: NOW, name: 'x', by: 'a' }, NOW);
  for (const [i, atMs] of [NOW - 1, NOW - 10 * GONE_KEEP_MS, NOW + 10 * GONE_KEEP_MS].entries()) {
    const known = network(GONE_MAX + 1 + i);
    registry.merge(known);
    test.ok(registry.remove(known.made.id, { atMs, name: 'x', by: 'a' }, NOW));
    registry.forgetOld(NOW);
    test.notOk(registry.merge(known), 'the removal is remembered, also in a full table');
  }
});

void t.test('a removal has the newest known options, also if its record lacks them', async (test) => {
  const labels = { 'overlayd.policy': 'deny' };
  const closed = { ...network(1), made: { ...network(1, 2).made, labels: { ...labels, team: 'web' } } };
  const bare = { atMs: NOW, name: 'net1', by: 'a' };
  const at = (revision: number, mode: string): GoneNetwork => ({
    ...bare,
    protection: { generation: 1, revision, labels: { 'overlayd.policy': mode } },
  });
  const after = (made: MadeNetwork[], removals: GoneNetwork[]): unknown => {
    const registry = new NetworkRegistry({ made, gone: [] });
    for (const gone of removals) registry.remove(idOf(1), gone, NOW);
    return lastProtections(registry.gone.values(), 'net1').map((each) => each.labels);
  };
  test.strictSame(after([closed], [bare]), [labels], 'the record has no options');
  test.strictSame(after([closed], [at(1, 'audit')]), [labels], 'the remover has missed an update');
  test.strictSame(after([], [bare, at(2, 'deny'), bare, at(1, 'audit')]), [labels], 'copies in any order');
  test.strictSame(after([closed], [bare, at(3, 'audit')]), [{ 'overlayd.policy': 'audit' }]);
});

void t.test('a removal without the fixed protections gets them, and keeps its options', async (test) => {
  const encrypted = { ...network(1), encrypted: true };
  const bare = { atMs: NOW, name: 'net1', by: 'a' };
  const labels = { 'overlayd.policy': 'deny', 'overlayd.guard': 'strict' };
  const old = { ...bare, protection: { generation: 3, revision: 0, labels } };
  const registry = new NetworkRegistry({ made: [encrypted], gone: [] });
  const last = () => lastProtections(registry.gone.values(), 'net1');
  registry.remove(idOf(1), old, NOW);
  const fixed = { 'overlayd.was': 'encrypted', 'overlayd.was-updated': 'encrypted' };
  test.strictSame(last(), [{ ...old.protection, labels: { ...labels, ...fixed } }]);
  test.ok(supersedes(last()[0], old.protection), 'that version wins');
  test.notOk(registry.remove(idOf(1), old, NOW), 'the first version changes nothing');

  const confirmed = withFixedLabels(last()[0]!, confirmationLabels(last()[0]!.labels));
  test.ok(supersedes(confirmed, last()[0]), 'a confirmation wins too');
  registry.remove(idOf(1), { ...bare, protection: confirmed }, NOW);
  registry.remove(idOf(1), { ...bare, protection: { ...old.protection, revision: 2 } }, NOW);
  test.strictSame(last(), [{ ...confirmed, revision: 2 }], 'a later revision keeps both labels');

  registry.merge({ ...network(2), name: 'net1', encrypted: true });
  registry.remove(idOf(2), bare, NOW);
  test.strictSame(
    expectedProtections(last().map((each) => each.labels)),
    ['encrypted'],
    'a removal without any labels',
  );
  test.match(last()[0]?.labels, labels, 'that removal displaces no options');
});

void t.test('the labels of the removals of a name are read once, and not in each step', async (test) => {
  let reads = 0;
  const registry = new NetworkRegistry();
  const successor = network(NOW * 2 ** 16);
  const protection = {
    generation: 1,
    revision: 0,
    get labels(): Record<string, string> {
      reads++;
      return {};
    },
  };
  registry.remove(idOf(1), { atMs: NOW - 1, name: successor.name, by: 'a', protection }, NOW);
  withMissedUpdates(successor, [], registry.removalsOf(successor.name));
  test.ok(reads > 0);

  reads = 0;
  withMissedUpdates(successor, [], registry.removalsOf(successor.name));
  test.equal(reads, 0);
});

void t.test('a removal by a version that records no labels still counts as a predecessor', async (test) => {
  test.same(distinctLabels([{ atMs: NOW, name: 'blue', by: 'a' }]), [{}]);
});
