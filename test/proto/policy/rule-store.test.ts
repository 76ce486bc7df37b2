/** Stored rules on several hosts, whose records arrive in any order, or not at all. */
import * as fc from 'fast-check';
import t from 'tap';
import { toHex } from '../../../proto/bytes.ts';
import type { RuleSet } from '../../../proto/policy/rule-set-record.ts';
import { RuleStore } from '../../../proto/policy/rule-store.ts';
import type { StateRecord } from '../../../proto/state/interface.ts';
import { testSeed } from '../../seed.ts';

const HALF_A_YEAR_MS = 181 * 24 * 3_600_000;

/** A set whose entries all allow `tag`. Forty entries take one record. */
function rules(tag: string, count = 1, network = 'shop'): Omit<RuleSet, 'atMs' | 'by'> {
  const entries = Array.from({ length: count }, (_, i) => ({ name: `service-${i}`, allow: tag }));
  return { network, entries, declined: [] };
}

const shown = (store: RuleStore, network = 'shop'): string => {
  const entries = store.get(network)?.entries ?? [];
  return `${entries.length} ${[...new Set(entries.map(({ allow }) => allow))].join()}`;
};

class Cluster {
  readonly records = new Map<string, StateRecord>();
  readonly hosts = new Map<string, RuleStore>();
  readonly disks = new Map<string, readonly RuleSet[]>();
  readonly uses = new Map([['shop', Infinity]]);
  /** Whether a host has received a record of another. */
  sees: (host: string, record: StateRecord) => boolean = () => true;
  isDiskFull = false;
  wallMs = 1_000_000;
  nowMs = 0;

  start(self: string): RuleStore {
    const store = new RuleStore(this.nowMs, {
      self,
      saved: this.disks.get(self) ?? [],
      wall: () => this.wallMs,
      lastUses: () => this.uses,
      keep: (sets) => {
        if (this.isDiskFull) throw new Error('the disk is full');
        this.disks.set(self, sets);
      },
      state: {
        administrators: () => [...this.hosts.keys()],
        records: () =>
          [...this.records.values()].filter((each) => each.owner === self || this.sees(self, each)),
        put: (_, scope, table, key, value) =>
          void this.records.set(`${self} ${toHex(key)}`, { scope, owner: self, table, key, value, hlc: 0n }),
        delete: (_, __, ___, key) => void this.records.delete(`${self} ${toHex(key)}`),
      },
    });
    this.hosts.set(self, store);
    return store;
  }

  stop(self: string): void {
    this.hosts.delete(self);
    for (const [key, { owner }] of this.records) if (owner === self) this.records.delete(key);
  }

  run(ms = 14_000, stepMs = 2_000): string[] {
    for (const end = this.nowMs + ms; this.nowMs < end; this.nowMs += stepMs)
      for (const store of this.hosts.values()) store.step(this.nowMs);
    return Array.from(this.hosts.values(), (store) => shown(store));
  }
}

void t.test(
  'rules outlive their author and a restart of all hosts, and so does their removal',
  async (sub) => {
    const cluster = new Cluster();
    for (const name of ['a', 'b']) cluster.start(name);
    cluster.start('c').change(0, rules('web', 200));
    cluster.run();
    for (const name of ['a', 'b', 'c']) cluster.stop(name);
    const a = cluster.start('a');
    sub.equal(shown(a), '200 web', 'before any record has arrived');
    cluster.start('new');
    sub.strictSame(cluster.run(), ['200 web', '200 web']);

    a.change(cluster.nowMs, rules('', 0));
    cluster.start('c');
    sub.strictSame(cluster.run(), ['0 ', '0 ', '0 '], 'a host that was down does not bring them back');
    sub.ok(cluster.records.size <= 3, 'the other parts are withdrawn');
  },
);

void t.test('a host whose clock is slow can replace the rules of another host', async (sub) => {
  const cluster = new Cluster();
  const slow = cluster.start('slow');
  cluster.start('a').change(0, rules('web'));
  cluster.run();
  cluster.wallMs -= 600_000;
  slow.change(cluster.nowMs, rules('api'));
  sub.strictSame(cluster.run(), ['1 api', '1 api']);
});

void t.test('no host has a mixture of two changes, and all hosts end with the same one', async (sub) => {
  const names = ['a', 'b', 'c', 'd'];
  const host = fc.constantFrom(...names);
  const event = fc.record({
    host,
    kind: fc.constantFrom('change', 'change', 'restart', 'wait'),
    size: fc.nat(130),
    skewMs: fc.nat(2),
    loss: fc.nat(),
  });
  const property = fc.property(fc.array(event, { maxLength: 12 }), (events) => {
    const cluster = new Cluster();
    for (const name of names) cluster.start(name);
    const written = new Set(['0 ']);
    for (const [index, { host: name, kind, size, skewMs, loss }] of events.entries()) {
      cluster.sees = (to, { owner, key }) =>
        ((loss >> ((to.charCodeAt(0) + 3 * owner.charCodeAt(0) + key.at(-1)!) % 30)) & 1) === 1;
      cluster.wallMs = 1_000_000 + skewMs;
      if (kind === 'restart') {
        cluster.stop(name);
        cluster.start(name);
      } else if (kind === 'change') {
        cluster.hosts.get(name)!.change(cluster.nowMs, rules(`v${index}`, size));
        written.add(shown(cluster.hosts.get(name)!));
      }
      if (!cluster.run(4_000).every((each) => written.has(each))) return false;
    }
    cluster.sees = () => true;
    return new Set(cluster.run(20_000)).size === 1;
  });
  await sub.resolves(fc.assert(property, { seed: testSeed(), numRuns: 60 }));
});

void t.test('a change that cannot be stored is neither applied nor announced', async (sub) => {
  const cluster = new Cluster();
  const a = cluster.start('a');
  cluster.isDiskFull = true;
  sub.throws(() => a.change(0, rules('web')), /disk is full/);
  sub.strictSame([shown(a), cluster.records.size], ['0 ', 0]);
});

void t.test('damaged records are ignored', async (sub) => {
  const cluster = new Cluster();
  cluster.start('a').change(0, rules('web', 100));
  cluster.hosts.delete('a');
  const [record] = cluster.records.values();
  const whole = record!.value.slice();
  const b = cluster.start('b');
  for (const value of [whole.with(20, 0), whole.with(8, 200), whole.subarray(0, 5), new Uint8Array(1_000)]) {
    Object.assign(record!, { value });
    b.step(0);
    sub.equal(b.get('shop'), undefined);
  }
  Object.assign(record!, { value: whole });
  sub.strictSame(cluster.run(), ['100 web']);
});

void t.test('the rules of a removed network wait half a year, and take no room from others', async (sub) => {
  const cluster = new Cluster();
  const a = cluster.start('a');
  a.change(0, rules('web'));
  cluster.wallMs += 2 * HALF_A_YEAR_MS;
  sub.strictSame(cluster.run(3 * 3_600_000, 3_600_000), ['1 web'], 'the network exists');
  cluster.uses.set('shop', cluster.wallMs);
  sub.strictSame(cluster.run(3 * 3_600_000, 3_600_000), ['1 web'], 'it was just removed');
  cluster.wallMs += HALF_A_YEAR_MS;
  cluster.run(3 * 3_600_000, 3_600_000);
  sub.strictSame([a.get('shop'), cluster.records.size], [undefined, 0]);

  const large = (network: string) => ({
    network,
    entries: [{ name: 'db', allow: ' '.repeat(63_000) }],
    declined: [],
  });
  const names = Array.from({ length: 48 }, (_, i) => `n${i}`);
  for (const name of names) cluster.uses.set(name, Infinity);
  cluster.disks.set(
    'b',
    names.map((name) => ({ ...large(name), atMs: cluster.wallMs, by: 'b' })),
  );
  const b = cluster.start('b');
  sub.throws(() => b.change(cluster.nowMs, large('more')), RangeError);
  for (const [index, name] of names.entries()) cluster.uses.set(name, cluster.wallMs + index);
  b.change(cluster.nowMs, large('more'));
  sub.strictSame([b.get('n0'), b.get('n47')?.network], [undefined, 'n47'], 'the oldest are forgotten');
});

void t.test(
  "a host that joins a cluster does not change the rules of the cluster's networks",
  async (sub) => {
    const cluster = new Cluster();
    cluster.start('a').change(0, rules('cluster'));
    cluster.sees = () => false;
    cluster.wallMs += 1_000;
    const newcomer = cluster.start('n');
    for (const network of ['shop', 'open', 'own']) newcomer.change(0, rules('newcomer', 1, network));
    newcomer.yieldTo(0, (network) => network !== 'own');
    cluster.sees = () => true;
    sub.strictSame(cluster.run(), ['1 cluster', '1 cluster']);
    const a = cluster.hosts.get('a')!;
    sub.strictSame([shown(a, 'open'), shown(a, 'own')], ['0 ', '1 newcomer']);
  },
);

void t.test('a removal of rules is kept although a slow clock has dated it', async (sub) => {
  const cluster = new Cluster();
  const a = cluster.start('a');
  a.change(0, { ...rules('web'), entries: [] });
  cluster.wallMs += HALF_A_YEAR_MS;
  cluster.run(3 * 3_600_000, 3_600_000);
  sub.strictSame(a.get('shop')?.entries, []);
});
