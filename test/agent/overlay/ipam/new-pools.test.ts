/** The creation of pools in a closed cluster, and their merge with the pool of a twin. */
import t from 'tap';
import type { Test } from 'tap';
import { addressFindings } from '../../../../agent/overlay/ipam/findings.ts';
import { noAddressError } from '../../../../agent/overlay/ipam/refusals.ts';
import type { NetworkDefinition } from '../../../../agent/overlay/networks/interface.ts';
import { expectMatch } from '../../../match.ts';
import { BLUE, PoolHosts } from './pool-hosts.ts';
import type { PoolHost } from './pool-hosts.ts';

function closedCluster(test: Test, members: string, networks: NetworkDefinition[] = []): PoolHosts {
  const cluster = new PoolHosts(test.testdir());
  cluster.members = new Map(members.split(' ').map((name) => [name, name]));
  cluster.networks = networks;
  return cluster;
}

/** The host creates or renumbers a network, and no other host has learned of that yet. */
function define(cluster: PoolHosts, host: PoolHost, network: NetworkDefinition): void {
  cluster.networks = [network];
  cluster.isNew = true;
  host.pools.sync(cluster.now);
  cluster.isNew = false;
}

function addressOn(cluster: PoolHosts, host: PoolHost, family: 4 | 6 = 4): Promise<string> {
  const address = host.handOut.request('blue', { family });
  cluster.run(9_000);
  return address;
}

void t.test('a network that all members know starts at its first address', async (test) => {
  const cluster = closedCluster(test, 'a b');
  const [a, b] = [cluster.start('a'), cluster.start('b')];
  define(cluster, b, { ...BLUE, createdBy: 'b' });
  const address = b.handOut.request('blue', { family: 4 });
  cluster.run(1_000);
  a.pools.sync(cluster.now);
  cluster.run(500);
  test.equal(await address, '10.42.0.2/24');
});

void t.test('while a member is silent, the creator and its receivers use its share', async (test) => {
  const cluster = closedCluster(test, 'a b c');
  cluster.start('a');
  define(cluster, cluster.start('b'), { ...BLUE, createdBy: 'b', subnet6: 'fd42::/64' });
  test.equal(await addressOn(cluster, cluster.hosts.get('b')!), '10.42.0.64/24');
  const b = cluster.start('b');
  test.equal(await addressOn(cluster, b), '10.42.0.65/24', 'the share survives a restart');
  test.equal(await addressOn(cluster, b, 6), 'fd42::4000:0:0:0/64');
  test.equal(await b.handOut.dockerRange('blue', 8), '10.42.0.120/29');
  test.equal(await addressOn(cluster, cluster.start('c')), '10.42.0.118/24');
  for (let i = 0; i < 100; i++) await b.handOut.request('blue', { family: 4 });
  test.equal(b.pool.pool.space.used.size, 102, 'a full share refuses nothing');
});

void t.test(
  'a creator without a range file waits for every member, and names the absent ones',
  async (test) => {
    const cluster = closedCluster(test, 'a b c', [BLUE]);
    const a = cluster.start('a');
    cluster.start('b');
    cluster.run(60_000);
    test.notOk(a.pool.pool.view.hasAllocation);
    test.match(noAddressError(a.pool, 'address'), { message: /waits for c,/, hint: /peers rm/ });
    expectMatch(test, addressFindings(a.pool, new Set(['a', 'b'])), [{ what: /waits for c,/ }]);
    cluster.start('c');
    test.equal(await addressOn(cluster, a), '10.42.0.2/24');
  },
);

void t.test('a configured network waits only for the live members', async (test) => {
  const cluster = closedCluster(test, 'a b c');
  const b = cluster.start('b');
  Object.assign(cluster, { networks: [BLUE], isConfigured: true });
  const a = cluster.start('a');
  cluster.run(60_000);
  test.strictSame(a.pool.pool.awaited, ['b']);
  b.pools.sync(cluster.now);
  test.equal(await addressOn(cluster, a), '10.42.0.2/24');
});

void t.test('a renumbered network has addresses while a member is absent', async (test) => {
  const cluster = closedCluster(test, 'a b c');
  const a = cluster.start('a');
  define(cluster, a, BLUE);
  const b = cluster.start('b');
  cluster.run(1_000);
  define(cluster, a, { ...BLUE, subnet: '10.43.0.0/24' });
  test.equal(await addressOn(cluster, a), '10.43.0.2/24');
  b.pools.sync(cluster.now);
  test.match(await addressOn(cluster, b), /^10\.43\./);
});

void t.test(
  'the host of a merged twin regains its addresses and its block, across a restart',
  async (test) => {
    const cluster = closedCluster(test, 'a b');
    const [a, before] = [cluster.start('a'), cluster.start('b')];
    const twin = { ...BLUE, id: 'c'.repeat(32), createdBy: 'b' };
    define(cluster, a, BLUE);
    define(cluster, before, twin);
    test.equal(await addressOn(cluster, before), '10.42.0.192/24');
    const block = await before.handOut.dockerRange('blue', 16);
    cluster.aliases.set(twin.id, BLUE.id);
    cluster.networks = [BLUE];
    before.pools.sync(cluster.now);
    before.pool.save(cluster.now);
    const b = cluster.start('b');
    b.handOut.restore([{ network: twin.id, ip: '10.42.0.192' }]);
    cluster.run(10_000);
    test.ok(b.pool.isOurs(b.pool.subnet.base + 192n));
    test.equal(await b.handOut.dockerRange('blue', 16), block);
  },
);

void t.test('the error for an address of an absent standby names that host and the fix', async (test) => {
  const cluster = closedCluster(test, 'a b', [BLUE]);
  const a = cluster.start('a');
  cluster.start('b');
  cluster.run(10_000);
  cluster.stop('b');
  test.match(noAddressError(a.pool, 'address', a.pool.subnet.base + 250n), {
    message: /belongs to b, which is not reachable/,
    hint: /"overlayd networks reclaim b"/,
  });
});
