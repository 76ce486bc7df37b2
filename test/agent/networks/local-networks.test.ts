/** Networks that a host joins with its endpoints, and leaves. */
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { monotonicMs } from '../../../agent/base/clock.ts';
import { OverlaydError } from '../../../agent/base/errors.ts';
import { toHex } from '../../../proto/bytes.ts';
import { TABLE } from '../../../proto/state/interface.ts';
import { decodeInterest, interestKey } from '../../../proto/state/values/interest.ts';
import { encodeNetwork, isMade, networkIdKey } from '../../../proto/state/values/network.ts';
import { WEB, folderOf, localHost } from './local-host.ts';

const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

void t.test('a network is joined with its first endpoint and left with its last', async (test) => {
  const folder = folderOf(test);
  const host = await localHost(test, folder);
  const { networks, dataplane } = host;
  const { vni } = await networks.create({ name: 'blue' });
  test.same([host.interests(), dataplane.networks.size], [[4_096], 1], 'known, and not taken part in');
  const opened = await networks.addEndpoint(WEB);
  test.equal(opened.name, WEB.ifName);
  test.same(host.interests(), [4_096, vni]);
  test.same([...dataplane.networks.values()], [4_096, vni]);
  test.same(host.records(vni), ['02420a2b0002 web 10.43.0.2'], 'announced before it said anything');
  const [spec] = dataplane.open.values();
  test.match(spec, { network: 1, port: 1, reflect: false, persist: true, binding: { ips: ['10.43.0.2'] } });
  test.equal(await networks.addEndpoint(WEB), opened, 'said again: the same');
  await test.rejects(networks.addEndpoint({ ...WEB, ips: ['10.43.0.3'] }), { code: 'OVL_ENDPOINT_EXISTS' });
  await test.rejects(networks.addEndpoint({ ...WEB, id: 'e2' }), { code: 'OVL_TAP_BUSY' });
  await networks.addEndpoint({ ...WEB, id: 'e2', ifName: 'ovd-test-e2', mac: '02:42:0a:2b:00:03' });
  await networks.removeEndpoint('e1');
  test.same(host.interests(), [4_096, vni], 'one is left');
  await networks.removeEndpoint('e2');
  await networks.removeEndpoint('e2');
  test.same([host.interests(), host.records(vni), networks.endpoints()], [[4_096], [], []]);
  test.same([...dataplane.networks.values()], [4_096]);
  test.same(dataplane.removed, ['ovd-test-e1', 'ovd-test-e2'], 'their interfaces are gone');
});

void t.test('what fails leaves nothing behind', async (test) => {
  const folder = folderOf(test);
  const host = await localHost(test, folder);
  const { networks, dataplane } = host;
  await networks.create({ name: 'blue' });
  dataplane.failWith = new OverlaydError('OVL_TAP_BUSY', 'busy');
  await test.rejects(networks.addEndpoint(WEB), { code: 'OVL_TAP_BUSY' });
  await test.rejects(networks.attach('blue'), { code: 'OVL_TAP_BUSY' });
  test.same([host.interests(), networks.endpoints()], [[4_096], []]);
  dataplane.failWith = undefined;
  await networks.create({ name: 'sealed', encrypted: true });
  await test.rejects(networks.addEndpoint({ ...WEB, network: 'sealed' }), { code: 'OVL_KEYRING_MISSING' });
  await test.rejects(networks.addEndpoint({ ...WEB, mac: 'ff:ff:ff:ff:ff:ff' }), {
    code: 'OVL_ENDPOINT_INVALID',
  });
  await test.rejects(networks.addEndpoint({ ...WEB, ips: ['10.43'] }), { code: 'OVL_ENDPOINT_INVALID' });
  await test.rejects(networks.addEndpoint({ ...WEB, network: 'nope' }), { code: 'OVL_NETWORK_NOT_FOUND' });
  test.same([host.interests(), dataplane.open.size], [[4_096], 0]);
  await networks.addEndpoint(WEB);
  test.equal(dataplane.open.size, 1, 'and the next one works');
});

void t.test('removed by force, it is cut off here', async (test) => {
  const folder = folderOf(test);
  const host = await localHost(test, folder);
  const { networks, dataplane } = host;
  const { id } = await networks.create({ name: 'blue' });
  await networks.addEndpoint(WEB);
  await networks.attach('blue', 'ovd-test-blue');
  await test.rejects(networks.remove('blue', { force: false }), {
    code: 'OVL_NETWORK_IN_USE',
    message: /a: 1 endpoint \(web 10\.43\.0\.2\), attached/,
  });
  await networks.remove(id, { force: true });
  test.same(dataplane.removed.sort(), ['ovd-test-blue', 'ovd-test-e1']);
  test.same([host.interests(), dataplane.open.size], [[4_096], 0]);
  test.match(host.lines.map(({ message }) => message).join(), /removing its interfaces/);
});

void t.test(
  '5.1 the cluster knows at once of an endpoint, so that nobody removes its network',
  async (test) => {
    const { networks, state } = await localHost(test, folderOf(test));
    const { vni } = await networks.create({ name: 'blue' });
    const said = (): unknown =>
      [...state.records(0, TABLE.interest)]
        .filter(({ key }) => toHex(key) === toHex(interestKey(vni)))
        .map(({ value }) => decodeInterest(value));
    await networks.addEndpoint(WEB);
    test.match(said(), [{ endpoints: 1, names: ['web 10.43.0.2'] }]);
  },
);

void t.test('of what is cut off one failure keeps nothing else, and is tried again', async (test) => {
  const folder = folderOf(test);
  const host = await localHost(test, folder);
  const { networks, dataplane, definitions, lines } = host;
  await networks.create({ name: 'blue' });
  await networks.addEndpoint(WEB);
  await networks.addEndpoint({ ...WEB, id: 'e2', ifName: 'ovd-test-e2', mac: '02:42:0a:2b:00:03' });
  await networks.attach('blue', 'ovd-test-blue');
  dataplane.failCloseOf = WEB.ifName;
  // A disk that takes no file of this name.
  const file = join(folder, 'attached.json');
  rmSync(file);
  mkdirSync(join(file, 'full'), { recursive: true });
  const told = (): string[] =>
    lines.filter(({ level }) => level === 'error').map(({ fields }) => String(fields['tap']));
  definitions.remove('blue', true);
  while (told().length < 2) await nextTurn();
  test.same(told(), [WEB.ifName, 'ovd-test-blue'], 'both are told of');
  test.same(
    [dataplane.removed, dataplane.open.size],
    [['ovd-test-e2', 'ovd-test-blue'], 0],
    'all went that could',
  );
  rmSync(file, { recursive: true });
  while (host.interests().length > 1) await nextTurn();
  test.same(networks.endpoints(), [], 'and then the rest');
  test.equal(told().length, 2, 'told of once');
});

void t.test('a name that somebody else gave is announced again with its endpoint', async (test) => {
  const host = await localHost(test, folderOf(test));
  const { networks, dataplane } = host;
  const { vni } = await networks.create({ name: 'blue' });
  const { name: _, ...unnamed } = WEB;
  await networks.addEndpoint(unnamed);
  networks.describeMac('blue', WEB.mac, { ips: WEB.ips, name: 'web' });
  const named = ['02420a2b0002 web 10.43.0.2'];
  test.same(host.records(vni), named);
  dataplane.emit({ type: 'tap-gone', port: [...dataplane.open.keys()][0]!, name: WEB.ifName });
  test.same(host.records(vni), []);
  await networks.addEndpoint(unnamed);
  test.same(host.records(vni), named, 'its interface was lost and opened again');
  await networks.removeEndpoint(WEB.id);
  await networks.addEndpoint(unnamed);
  test.same(host.records(vni), named, 'or had to be made anew');
  networks.describeMac('blue', WEB.mac, undefined);
  await networks.removeEndpoint(WEB.id);
  await networks.addEndpoint(unnamed);
  test.same(host.records(vni), ['02420a2b0002  10.43.0.2'], 'taken back');
});

void t.test('a TAP that is gone and cannot be let go does not end the daemon', async (test) => {
  const { networks, dataplane, lines } = await localHost(test, folderOf(test));
  await networks.create({ name: 'blue' });
  await networks.addEndpoint(WEB);
  dataplane.failCloseOf = WEB.ifName;
  dataplane.emit({ type: 'tap-gone', port: [...dataplane.open.keys()][0]!, name: WEB.ifName });
  while (!lines.some(({ message }) => message.includes('could not be released'))) await nextTurn();
  test.equal(dataplane.open.size, 0);
});

void t.test('a network that got another VNI keeps its endpoints', async (test) => {
  const host = await localHost(test, folderOf(test));
  const { networks, state, dataplane } = host;
  const { vni, id } = await networks.create({ name: 'blue' });
  await networks.addEndpoint(WEB);
  const network = host.definitions.resolution.networks.find(({ value }) => value.name === 'blue')!.value;
  if (!isMade(network)) throw new Error('blue was made');
  const next = { ...network, vni: vni + 1, made: { ...network.made, revision: 1 } };
  state.put(monotonicMs(), 0, TABLE.network, networkIdKey(id), encodeNetwork(next));
  const followed = new Promise<void>((resolve) => networks.onChange(resolve));
  host.definitions.touch();
  await followed;
  test.same(host.interests(), [4_096, vni + 1]);
  test.same([...dataplane.networks.values()], [4_096, vni + 1]);
  test.same(host.records(vni + 1), ['02420a2b0002 web 10.43.0.2']);
  test.same(host.records(vni), []);
});
