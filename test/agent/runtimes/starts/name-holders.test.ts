/** The protocol of unique names, between hosts whose messages, records and membership the test controls. */
import tap from 'tap';
import type { Test } from 'tap';
import type { Member } from '../../../../proto/swim/interface.ts';
import { encodeMeta } from '../../../../proto/swim/meta.ts';
import type { Winner } from '../../../../proto/view/network-table.ts';
import type { MessageListener } from '../../../../agent/cluster/gossip/gossip-node.ts';
import type { NetworkDefinition } from '../../../../agent/overlay/networks/interface.ts';
import { NameHolders } from '../../../../agent/runtimes/starts/name-holders.ts';
import { silentLog } from '../../platform/api/fake-view.ts';

const BLUE = { id: 'blue-id', name: 'blue', vni: 7 } as NetworkDefinition;
const META = encodeMeta({ stateProtocolMin: 1, stateProtocolMax: 1, epoch: 1n, version: '0.9.0' });
const STARTED = 'started';

class Cluster {
  readonly states = new Map<string, Member['state']>();
  readonly listeners = new Map<string, MessageListener>();
  readonly records: Winner[] = [];
  readonly denied = new Set<string>();
  /** Returns true to keep a message back. */
  intercept: (from: string, to: string, deliver: () => void) => boolean = () => false;
  readonly #hosts = new Map<string, NameHolders>();

  constructor(t: Test, names: readonly string[]) {
    const member = (name: string): Member => ({ name, state: this.states.get(name), meta: META }) as Member;
    for (const self of names) {
      const send = (to: string, bytes: Uint8Array): void => {
        const deliver = (): void => this.listeners.get(to)?.handle(self, bytes);
        if (!this.intercept(self, to, deliver)) setImmediate(deliver);
      };
      const holders = new NameHolders({
        self,
        swim: { member, members: () => names.map(member) },
        gossip: { send, onMessages: (listener) => void this.listeners.set(self, listener) },
        view: { named: () => this.records },
        networks: { find: () => BLUE, role: { mayUse: (_, host = self) => !this.denied.has(host) } },
        hostsOn: () => [],
        endpoints: { get: () => undefined, list: () => [], watch: () => () => undefined },
        runtimeOf: ({ runtime }) => runtime,
        isPresent: async () => true,
        log: silentLog,
      });
      this.states.set(self, 'alive');
      this.#hosts.set(self, holders);
      t.teardown(() => holders.close());
    }
  }

  /** Resolves to STARTED, or to the holder's host. The container then stays in its attachment for ever. */
  start(host: string, endpoint = 'e1', name = 'db'): Promise<string> {
    const { promise, resolve } = Promise.withResolvers<string>();
    const claim = { endpoint, network: BLUE, runtime: 'cli', netns: endpoint, name, isReplica: false };
    const attach = (): Promise<never> => new Promise(() => resolve(STARTED));
    this.#hosts
      .get(host)!
      .claim(claim, (holder) => new Error(holder.host), attach)
      .catch((error: Error) => resolve(error.message));
    return promise;
  }

  record(owner: string): void {
    this.records.push({ owner, name: 'db', held: false, ips: [] });
  }
}

void tap.test('of simultaneous starts, exactly one succeeds', async (t) => {
  const cluster = new Cluster(t, ['a', 'b', 'c']);
  t.strictSame(await Promise.all(['c', 'b', 'a'].map((host) => cluster.start(host))), ['a', 'a', STARTED]);
  const local = await Promise.all(['e2', 'e3'].map((endpoint) => cluster.start('b', endpoint, 'web')));
  t.strictSame(local, [STARTED, 'b'], 'also on one host');
});

void tap.test('a host that has already got its response wins against one that sorts first', async (t) => {
  const cluster = new Cluster(t, ['a', 'b', 'c']);
  const held: (() => void)[] = [];
  const answered = Promise.withResolvers<void>();
  cluster.intercept = (from, to, deliver) => {
    if (from === 'a' && to === 'b') answered.resolve();
    return from === 'c' && to === 'b' && held.push(deliver) > 0;
  };
  const early = cluster.start('b');
  await answered.promise;

  cluster.intercept = (from, to) => {
    if (from === 'b' && to === 'a') for (const deliver of held.splice(0)) setImmediate(deliver);
    return false;
  };
  t.strictSame(await Promise.all([early, cluster.start('a')]), [STARTED, 'b']);
});

void tap.test('a stale record blocks no name', async (t) => {
  const cluster = new Cluster(t, ['a', 'b']);
  cluster.record('a');
  t.equal(await cluster.start('b'), STARTED);
});

void tap.test('a silent holder is asked until it responds or is suspected', async (t) => {
  for (const [end, expected] of [
    ['responds', 'a'],
    ['suspected', STARTED],
  ] as const) {
    const cluster = new Cluster(t, ['a', 'b']);
    await cluster.start('a');
    cluster.record('a');
    let lost = 0;
    cluster.intercept = (from) => {
      if (from === 'b' && ++lost === 4 && end === 'suspected') cluster.states.set('a', 'suspect');
      return lost < 4 || end === 'suspected';
    };
    t.equal(await cluster.start('b'), expected, end);
  }
});

void tap.test('a worker neither blocks nor learns the names of a network that it may not use', async (t) => {
  const cluster = new Cluster(t, ['a', 'w']);
  await Promise.all([cluster.start('w'), cluster.start('a', 'e1', 'web')]);
  cluster.denied.add('w');
  t.strictSame([await cluster.start('a', 'e2'), await cluster.start('w', 'e2', 'web')], [STARTED, STARTED]);
});
