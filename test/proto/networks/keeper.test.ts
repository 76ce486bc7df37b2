/** The work that removed networks cause, and their replication although steps skip most of them. */
import t from 'tap';
import { NetworkKeeper } from '../../../proto/networks/keeper.ts';
import type { KeeperOptions } from '../../../proto/networks/keeper.ts';
import { GONE_KEEP_MS, GONE_MAX } from '../../../proto/networks/registry.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { testSeed } from '../../seed.ts';
import { Cluster } from '../state/cluster.ts';

const STEP_MS = 500;
const idOf = (index: number): string => index.toString(16).padStart(32, '0');

class Keepers {
  readonly cluster: Cluster;
  readonly keepers = new Map<string, NetworkKeeper>();
  /** The records that all hosts have read and written, and the files that they have saved. */
  work = { reads: 0, writes: 0, saves: 0 };

  constructor(seed: number) {
    this.cluster = new Cluster(seed);
  }

  /** The host has stored this many removals by host "a". */
  start(self: string, removals: number): NetworkKeeper {
    const { cluster } = this;
    const gone = Array.from({ length: removals }, (_, index) => ({
      id: idOf(index),
      atMs: cluster.wallBase - removals + index,
      name: `job-${index}`,
      by: 'a',
    }));
    const keeper = new NetworkKeeper(cluster.now, {
      self,
      state: this.#counting(cluster.start(self)),
      wall: () => cluster.wallBase + cluster.now + (cluster.wallOffsets.get(self) ?? 0),
      saved: { made: [], gone },
      routes: () => [],
      keep: () => void this.work.saves++,
    });

    this.keepers.set(self, keeper);
    cluster.meet();
    return keeper;
  }

  run(ms: number, stepMs = STEP_MS): void {
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += stepMs) {
      this.cluster.run(stepMs);
      for (const [name, keeper] of this.keepers) {
        const state = this.cluster.state(name);
        for (let change = state.pollChange(); change !== undefined; change = state.pollChange())
          if (change.table === TABLE.networkGone) keeper.removals.note(change.keyHex);
        keeper.step(this.cluster.now);
      }
    }
  }

  /** As host "b" sees them. */
  announcersOf(index: number): string[] {
    const claims = this.cluster.state('b').claims(0, TABLE.networkGone, idOf(index));
    return claims.flatMap(({ owner, held }) => (held ? [] : owner)).sort();
  }

  #counting(state: KeeperOptions['state']): KeeperOptions['state'] {
    const read = <T>(records: Iterable<T>): T[] => {
      const all = [...records];
      this.work.reads += all.length;
      return all;
    };
    return {
      administrators: () => state.administrators(),
      records: (...query) => read(state.records(...query)),
      claims: (...query) => read(state.claims(...query)),
      delete: (...record) => state.delete(...record),
      put: (...record) => {
        this.work.writes++;
        state.put(...record);
      },
    };
  }
}

/** Two hosts that have had these removals for a while, and then another one. */
function afterRemoval(seed: number, removals: number): Keepers {
  const hosts = new Keepers(seed);
  const a = hosts.start('a', removals);
  hosts.start('b', removals);
  hosts.run(40_000, 10_000);

  hosts.work = { reads: 0, writes: 0, saves: 0 };
  a.remove(hosts.cluster.now, [idOf(removals)], 'last');
  a.step(hosts.cluster.now);
  hosts.run(5_000);
  return hosts;
}

void t.test('earlier removals add no work to a later one', async (test) => {
  const seed = testSeed();
  const aged = afterRemoval(seed, 300);
  test.same(aged.work, afterRemoval(seed, 0).work);
  test.same(aged.announcersOf(300), ['a', 'b']);
});

void t.test('at the limit, the oldest removal is withdrawn, and each host saves once', async (test) => {
  const hosts = afterRemoval(testSeed(), GONE_MAX);
  test.same(hosts.announcersOf(0), []);
  test.same(hosts.announcersOf(1), ['a', 'b']);
  test.equal(hosts.work.saves, 2);
});

void t.test('the announcers of an old removal follow the live hosts', async (test) => {
  const hosts = new Keepers(testSeed());
  hosts.start('b', 1);
  hosts.start('c', 0);
  hosts.run(20_000);
  test.same(hosts.announcersOf(0), ['b', 'c']);

  hosts.start('a', 0);
  hosts.run(60_000);
  test.same(hosts.announcersOf(0), ['a', 'b']);

  hosts.cluster.crash('a');
  hosts.run(5_000);
  test.same(hosts.announcersOf(0), ['b', 'c']);
});

void t.test('a removal that looked too old is stored when the clock is corrected', async (test) => {
  const hosts = new Keepers(testSeed());
  hosts.cluster.wallOffsets.set('b', 2 * GONE_KEEP_MS);
  hosts.start('a', 1);
  const b = hosts.start('b', 0);
  hosts.run(5_000);
  test.notOk(b.registry.isGone(idOf(0)));

  hosts.cluster.wallOffsets.clear();
  hosts.run(STEP_MS);
  test.ok(b.registry.isGone(idOf(0)));
});

void t.test('a command finds a removal whose change was not reported yet', async (test) => {
  const { cluster, keepers } = afterRemoval(testSeed(), 0);
  keepers.get('a')!.remove(cluster.now, [idOf(1)], 'blue');
  cluster.run(STEP_MS);

  const b = keepers.get('b')!;
  b.removals.noteUnread();
  b.step(cluster.now);
  test.equal(b.registry.removalsOf('blue').length, 1);
});
