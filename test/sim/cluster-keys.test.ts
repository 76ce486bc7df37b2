/**
 * The gossip keys of a closed cluster, with the real enrolment stream: rotation, absent hosts, partitions and
 * revocation.
 */
import t from 'tap';
import { TABLE } from '../../proto/state/interface.ts';
import { ClosedCluster } from './closed-cluster.ts';
import type { ClosedHost } from './closed-host.ts';
import { undecryptable } from './keyring-layer.ts';

t.setTimeout(600_000);

const REKEY_MS = 300_000;

function rotating(count: number): { cluster: ClosedCluster; hosts: ClosedHost[] } {
  const cluster = new ClosedCluster();
  const hosts = Array.from({ length: count }, (_, i) => cluster.add(`n${i + 1}`, { rekeyMs: REKEY_MS }));
  hosts[0]!.found();
  for (const host of hosts.slice(1)) cluster.admit(host, hosts[0]!);
  if (!cluster.together(hosts)) throw new Error('the cluster did not form');
  return { cluster, hosts };
}

/** Runs until these hosts have changed to one new key, and hold no other. */
function rotate(cluster: ClosedCluster, hosts: readonly ClosedHost[]): boolean {
  const [before] = hosts[0]!.keys;
  const isDone = (): boolean =>
    hosts.every(({ keys }) => keys[0] !== before && keys.join() === hosts[0]!.keys[0]);
  return cluster.until(isDone, 3 * REKEY_MS);
}

const seeEachOther = (hosts: readonly ClosedHost[]): boolean =>
  hosts.every(({ node, keys }) => node.alive().length === hosts.length && keys[0] === hosts[0]!.keys[0]);

void t.test('scheduled rotations lose no message, and write no record', (test) => {
  const { cluster, hosts } = rotating(5);
  for (let round = 0; round < 3; round++) test.ok(rotate(cluster, hosts));
  for (const { name, node, state } of hosts) {
    test.equal(undecryptable(node), 0, `${name} could decrypt everything`);
    test.strictSame([...state.records(0, TABLE.keyring)], []);
  }
  test.end();
});

void t.test('a host that missed three rotations is back within 30 s', (test) => {
  const { cluster, hosts } = rotating(4);
  const [away, ...others] = hosts as [ClosedHost, ...ClosedHost[]];
  away.node.crash();
  for (let round = 0; round < 3; round++) test.ok(rotate(cluster, others));
  const [key] = others[0]!.keys;
  away.node.start();
  test.ok(cluster.together(hosts, 30_000));
  test.strictSame(away.keys, [key], 'it has taken the key of the cluster');
  test.end();
});

void t.test('two halves that rotated apart are together within 30 s', (test) => {
  const { cluster, hosts } = rotating(6);
  const halves = [hosts.slice(0, 3), hosts.slice(3)];
  cluster.partition(...halves);
  for (const half of [...halves, ...halves]) test.ok(rotate(cluster, half));
  test.notOk(
    hosts[0]!.keys.some((key) => hosts[5]!.keys.includes(key)),
    'they share no key',
  );
  cluster.partition();
  test.ok(cluster.until(() => seeEachOther(hosts), 30_000));
  test.ok(cluster.together(hosts, 90_000), 'the other key is deleted');
  test.end();
});

void t.test('two halves that each revoked a host end with a key that neither revoked host has', (test) => {
  const { cluster, hosts } = rotating(6);
  const [a, b, c, d, e, f] = hosts as [
    ClosedHost,
    ClosedHost,
    ClosedHost,
    ClosedHost,
    ClosedHost,
    ClosedHost,
  ];
  cluster.partition([a, b, c], [d, e, f]);
  a.revoke(f);
  d.revoke(c);
  cluster.sim.run(45_000);
  const known = new Set([...c.keys, ...f.keys]);
  cluster.partition();
  test.ok(cluster.together([a, b, d, e]));
  for (const key of [...known, ...c.keys, ...f.keys]) test.notOk(a.keys.includes(key));
  test.end();
});

// With some seeds, both remaining members create a key, and the newer one wins.
void t.test("a revocation changes a member's metadata once for each new key, and once more", (test) => {
  const cluster = new ClosedCluster();
  const [a, b, c] = cluster.chain('a', 'b', 'c');
  const [before, oldKeys] = [b.node.swim.self.incarnation, new Set(b.keys)];
  a.revoke(c);
  cluster.sim.run(5_000);
  const newKeys = new Set(b.keys).difference(oldKeys).size;
  test.ok(newKeys === 1 || newKeys === 2, `${newKeys} new keys`);
  test.ok(cluster.together([a, b]));
  test.equal(b.node.swim.self.incarnation - before, newKeys + 1);
  test.end();
});

void t.test('a live member that cannot fetch the key delays a revocation by 35 s at most', (test) => {
  const cluster = new ClosedCluster();
  const [a, b, stuck, revoked] = cluster.chain('a', 'b', 'c', 'd');
  const [old] = revoked.keys;
  // No keys pass while a host cannot store the revocation.
  stuck.onSave = () => {
    throw new Error('the disk is full');
  };
  b.revoke(revoked);
  cluster.sim.run(15_000);
  test.equal(a.keys[0], old, 'it is waited for');
  cluster.sim.run(20_000);
  for (const { keys } of [a, b]) test.notOk(keys.includes(old!));
  stuck.onSave = undefined;
  test.ok(cluster.together([a, b, stuck]));
  test.end();
});
