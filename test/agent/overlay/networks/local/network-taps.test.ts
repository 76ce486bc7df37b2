/** TAPs of whole networks. */
import t from 'tap';
import { directoryOf, localHost } from '../local-host.ts';

void t.test('TAPs for whole networks', async (test) => {
  const host = await localHost(test, directoryOf(test));
  const { networks } = host;
  const { vni } = await networks.create({ name: 'blue' });
  await networks.create({ name: 'red' });
  test.match(await networks.attach('blue'), { tap: `ov${vni}`, mtu: 1_450, name: 'blue' });
  test.match(await networks.attach('blue'), { tap: `ov${vni}` }, 'said again: the same');
  await test.rejects(networks.attach('blue', 'other'), { code: 'OVL_NETWORK_ATTACHED' });
  await test.rejects(networks.attach('red', `ov${vni}`), { code: 'OVL_TAP_BUSY' });
  await test.rejects(networks.attach('red', 'tap0.5'), { code: 'OVL_TAP_NAME' });
  await test.rejects(networks.attach('overlay', 'x'), { code: 'OVL_NETWORK_ATTACHED' });
  await test.rejects(networks.detach('red', false), { code: 'OVL_NETWORK_NOT_ATTACHED' });
  await test.rejects(networks.detach('overlay', true), { code: 'OVL_NETWORK_NOT_ATTACHED' });
  const db = { id: 'db', runtime: 'test', link: 'shared', mac: '02:42:0A:2B:00:09' } as const;
  await host.endpoints.create({ ...db, network: 'blue', ips: ['10.43.0.9'], workload: { name: 'db' } });
  test.same(host.records(vni), ['02420a2b0009 db 10.43.0.9'], 'what a watcher says is announced');
  await test.rejects(networks.detach('blue', false), { code: 'OVL_NETWORK_IN_USE', message: /such as db/ });
  await host.endpoints.remove('db');
  await host.endpoints.create({ ...db, network: 'red', ips: [] });
  await networks.detach('blue', false);
  test.same(host.interests(), [4_096]);
});

void t.test('--join-all: every network, those that cannot be are said once', async (test) => {
  const host = await localHost(test, directoryOf(test), { joinAll: true });
  const { networks, dataplane } = host;
  const names = ['n1', 'n2', 'n3', 'n4'];
  for (const name of names) await networks.create({ name });
  test.equal(dataplane.open.size, 3, 'as many as there is room for');
  const said = host.lines.filter(({ message }) => message.includes('"join-all"'));
  test.equal(said.length, 1);
  test.match(said[0]?.fields, { network: 'n4', err: { code: 'OVL_NETWORKS_FULL' } });
  await test.rejects(networks.detach('n1', true), { code: 'OVL_JOIN_ALL' });
  await networks.remove('n1', { force: false });
  test.equal(dataplane.open.size, 2, 'that it is joined is no use of it');
});
