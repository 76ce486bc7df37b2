/** What containers are told of their interface, their way out and their published ports. */
import tap from 'tap';
import { optionOf } from '../../../../../agent/overlay/networks/options.ts';
import { NAME_OPTION, ignoredName } from '../../../../../agent/runtimes/docker/driver/interface-name.ts';
import { setUp } from './plugin.ts';
import type { CreateOptions } from './plugin.ts';

void tap.test('the name of an interface in its container', async (t) => {
  const scene = setUp(t);
  const blue = await scene.createNetwork('blue');
  const namesFor = async (name: string): Promise<unknown> => {
    const options = { 'com.docker.network.endpoint.ifname': name };
    const { joined } = await scene.startContainer(blue, { options });
    const { DstName, DstPrefix } = joined['InterfaceName'] as Record<string, string>;
    return [DstName, DstPrefix];
  };
  t.strictSame(await namesFor('lan0'), ['lan0', 'lan']);
  t.strictSame(await namesFor('eth10'), ['eth10', 'eth1']);
  t.strictSame(await namesFor('lan7'), ['lan7', 'eth'], 'an older Docker counts from 0');
  for (const invalid of ['', 'lo', 'a/0', 'lan%d', 'my lan0', 'sixteen-letters0'])
    t.strictSame(await namesFor(invalid), [undefined, 'eth'], `"${invalid}" is not sent`);

  scene.start();
  const stored = scene.journal.restored.flatMap(({ wantedName }) => wantedName ?? []);
  t.strictSame(stored, ['lan0', 'eth10', 'lan7'], 'the names outlive a restart');
});

void tap.test('a name that does not end in 0 needs Docker 29.8', async (t) => {
  const isRefusedBy = async (version: string): Promise<boolean> =>
    (await ignoredName({ [NAME_OPTION]: 'uplink' }, 'a container', async () => version)) !== undefined;
  for (const version of ['20.10.24+dfsg1', '28.5.2', '29.7.2']) t.ok(await isRefusedBy(version), version);
  for (const version of ['29.8.0-rc.1', '29.10.0', '30.0.0', 'dev'])
    t.notOk(await isRefusedBy(version), version);
});

void tap.test('the way out of a host that is the gateway', async (t) => {
  const scene = setUp(t);
  scene.exits = [4];
  const options = { masquerade: 'false' };
  const blue = await scene.createNetwork('blue', { subnet: '10.55.0.0/24', options });
  t.equal((await scene.startContainer(blue)).joined['Gateway'], '10.55.0.1');
  t.equal(scene.networks.find('blue')?.labels['overlayd.masquerade'], 'false');
  const ports = [{ Proto: 6, Port: 80, HostPort: 8080 }];
  t.equal((await scene.startContainer(blue, { ports })).joined['Gateway'], '10.55.0.1');
  const inner = await scene.createNetwork('inner', { subnet: '10.56.0.0/24', internal: true });
  t.equal((await scene.startContainer(inner)).joined['Gateway'], '');
});

void tap.test('a routed network, by option or label, also as docker-drouter has them', async (t) => {
  const scene = setUp(t);
  const ways: CreateOptions[] = [
    { options: { routed: '' } },
    { options: { drouter: 'true' } },
    { labels: { drouter: 'true' } },
    { labels: { 'overlayd.routed': 'true' } },
  ];
  for (const [index, way] of ways.entries()) {
    const network = await scene.createNetwork(`n${index}`, { ...way, subnet: `10.${index}.0.0/24` });
    await scene.startContainer(network);
    t.equal(scene.networks.find(`n${index}`)?.labels['overlayd.routed'], 'true', JSON.stringify(way));
  }
  const plain = await scene.createNetwork('plain', { options: { routed: 'false' }, subnet: '10.9.0.0/24' });
  await scene.startContainer(plain);
  t.notOk(optionOf(scene.networks.find('plain')!, 'routed'));
  await t.rejects(scene.createNetwork('x', { options: { name: 'plain', routed: '' } }), {
    message: /it does not have --opt routed/,
  });
  const unroutable = { options: { routed: '' }, subnet: '10.8.0.0/24' };
  await t.rejects(scene.createNetwork('x', { ...unroutable, internal: true }), {
    message: /it is internal.*Omit --internal/s,
  });
  await t.rejects(
    scene.createNetwork('x', { ...unroutable, options: { routed: '', 'host-gateway': 'false' } }),
    {
      message: /its hosts are not its gateway.*Omit --opt host-gateway=false/s,
    },
  );
  const labels = { drouter: 'true' };
  const inner = await scene.createNetwork('inner', { labels, internal: true, subnet: '10.7.0.0/24' });
  await scene.startContainer(inner);
  t.notOk(optionOf(scene.networks.find('inner')!, 'routed'));
  const again = await scene.createNetwork('plain', { labels, subnet: '10.9.0.0/24' });
  await scene.startContainer(again);
  const said = scene.lines.filter(({ message }) => message.includes('its Docker label'));
  t.strictSame(
    said.map(({ fields }) => fields['network']),
    ['inner', 'plain'],
    'a label alone refuses nothing',
  );
});

void tap.test('a network whose ports answer on every host', async (t) => {
  const scene = setUp(t);
  const given = { options: { mesh: '' }, subnet: '10.55.0.0/24' };
  await scene.startContainer(await scene.createNetwork('front', given));
  t.ok(optionOf(scene.networks.find('front')!, 'mesh'));
  await t.rejects(scene.createNetwork('x', { options: { name: 'front', mesh: 'false' } }), {
    message: /it has --opt mesh/,
  });
  await t.rejects(scene.createNetwork('y', { ...given, internal: true }), {
    message: /mesh ports: it is internal.*or --opt mesh/s,
  });
});

void tap.test('a gateway that the user gave is the way out', async (t) => {
  const scene = setUp(t);
  const blue = await scene.createNetwork('blue', { subnet: '10.55.0.0/24', gateway: '10.55.0.254' });
  const { joined } = await scene.startContainer(blue);
  t.equal(joined['Gateway'], '10.55.0.254');
  await t.rejects(scene.createNetwork('b', { subnet6: 'fd99::/64', options: { name: 'blue' } }), {
    message: /IPv6 was requested, but it has no IPv6 subnet/,
  });
  await t.rejects(
    scene.createNetwork('b', { gateway: '10.55.0.7', options: { name: 'blue' }, subnet: '10.55.0.0/24' }),
    {
      message: /gateway 10\.55\.0\.7 was requested, but it has 10\.55\.0\.254\b/,
    },
  );
});

void tap.test('published ports, as Docker says them', async (t) => {
  const scene = setUp(t);
  const blue = await scene.createNetwork('blue', { subnet: '10.55.0.0/24' });
  const port = { IP: '', HostIP: '', HostPort: 0, HostPortEnd: 0 };
  const container = await scene.startContainer(blue, {
    ports: [
      { ...port, Proto: 6, Port: 80, HostPort: 8080, HostPortEnd: 8080, HostIP: '192.0.2.1' },
      { ...port, Proto: 17, Port: 53 },
      { Proto: 132, Port: 5, HostPort: 7, HostPortEnd: 9 },
    ],
  });
  const { endpoint } = container;
  t.strictSame(scene.published.get(endpoint), [
    { protocol: 'tcp', port: 80, hostIp: '192.0.2.1', hostPort: 8080, hostPortEnd: 8080 },
    { protocol: 'udp', port: 53, hostPort: 0, hostPortEnd: 0 },
    { protocol: 'sctp', port: 5, hostPort: 7, hostPortEnd: 9 },
  ]);
  for (const last of ['RevokeExternalConnectivity', 'Leave', 'DeleteEndpoint']) {
    const ports = [{ protocol: 'tcp', port: 80, hostPort: 0, hostPortEnd: 0 }] as const;
    await scene.endpoints.update(endpoint, { portRequest: { ports } });
    await scene.call(`NetworkDriver.${last}`, { NetworkID: blue, EndpointID: endpoint });
    t.notOk(scene.published.has(endpoint), `${last} may be the only call that arrives`);
  }
  const range = Array.from({ length: 65_535 }, (_, i) => ({ ...port, Proto: 6, Port: i + 1 }));
  const all = await scene.startContainer(blue, { ports: range });
  t.equal(scene.published.get(all.endpoint)?.length, 65_535, 'all that there are');
  await t.rejects(scene.startContainer(blue, { ports: [{ Proto: 99, Port: 1 }] }), {
    message: /invalid request: Options.com.docker.network.portmap/,
  });
});

void tap.test('options as labels, with and without the name as an option', async (t) => {
  const scene = setUp(t);
  const labels = { 'overlayd.encrypted': 'true', 'overlayd.guard': 'strict', 'overlayd.mtu': '1300' };
  for (const [index, name] of ['blue', 'named'].entries()) {
    const options = name === 'named' ? { name } : {};
    await scene.startContainer(
      await scene.createNetwork(name, { labels, options, subnet: `10.${index}.0.0/24` }),
    );
    t.match(
      scene.networks.find(name),
      { encrypted: true, mtu: 1300, labels: { 'overlayd.guard': 'strict' } },
      name,
    );
  }
  await scene.networks.create({ name: 'plain', subnet: '10.9.0.0/24' });
  const refused: [CreateOptions, RegExp][] = [
    [{ labels: { 'overlayd.encrypted': '' } }, /encryption was requested, but it is unencrypted/],
    [{ labels: { 'overlayd.encrypted': '' }, options: { name: 'plain' } }, /encryption was requested/],
    [{ labels: { 'overlayd.encrypt': 'true' } }, /did you mean "overlayd.encrypted"/],
    [{ labels: { 'overlayd.encrypted': 'sure' } }, /label overlayd.encrypted is invalid/],
    [{ labels: { 'overlayd.encrypted': 'true' }, options: { encrypted: 'false' } }, /contradicts/],
  ];
  for (const [given, message] of refused) {
    const network = await scene.createNetwork('plain', { ...given, subnet: '10.9.0.0/24' });
    for (const attempt of ['first', 'second'])
      await t.rejects(scene.startContainer(network), { message }, attempt);
  }
});

void tap.test('a Docker network does not move to a namesake that lacks its protection', async (t) => {
  const scene = setUp(t);
  const cases = {
    encrypted: { encrypted: true },
    internal: { internal: true },
    'protected by policy': { labels: { 'overlayd.policy': 'labels' } },
    'protected by host-gateway=false': { labels: { 'overlayd.host-gateway': 'false' } },
    'protected by guard=strict': { labels: { 'overlayd.guard': 'strict' } },
  };
  for (const [index, [text, protection]] of Object.entries(cases).entries()) {
    const [name, subnet] = [`net${index}`, `10.${index + 1}.0.0/24`];
    await scene.networks.create({ name, subnet, ...protection });
    const network = await scene.createNetwork(name, { subnet, options: { name } });
    await scene.networks.remove(name, { force: true });
    await scene.networks.create({
      name,
      subnet,
      labels: { 'overlayd.policy': 'off', 'overlayd.guard': 'off' },
    });
    await t.rejects(scene.startContainer(network), { message: new RegExp(`it is not ${text}`) });
  }
});

void tap.test('a Docker network with its own host-gateway=false may move to a namesake', async (t) => {
  const scene = setUp(t);
  const subnet = '10.1.0.0/24';
  const network = await scene.createNetwork('blue', {
    subnet,
    options: { name: 'blue', 'host-gateway': 'false' },
  });
  await scene.networks.remove('blue', { force: true });
  await scene.networks.create({ name: 'blue', subnet });
  await t.resolves(scene.startContainer(network));
});
