/** `networks update`: the rules, the stored result, and the effect on running containers. */
import t from 'tap';
import { PortGuard } from '../../../../../agent/overlay/endpoints/port-guard.ts';
import { EgressTable } from '../../../../../agent/overlay/networks/local/egress.ts';
import { definitionOfRecord } from '../../../../../agent/overlay/networks/definitions/definition-of.ts';
import { isGatewayReserved } from '../../../../../agent/overlay/networks/host-gateway.ts';
import { guardOf, optionOf } from '../../../../../agent/overlay/networks/options.ts';
import { withoutLabels } from '../../../../../proto/networks/change-times.ts';
import { lostProtectionText } from '../../../../../proto/networks/protections.ts';
import { expectMatch } from '../../../../match.ts';
import { recordingLog } from '../../../recording-log.ts';
import { WEB, directoryOf, localHost } from '../local-host.ts';

void t.test('options change, other labels stay, and the result is stored', async (test) => {
  const directory = directoryOf(test);
  const first = await localHost(test, directory);
  const blue = first.definitions.creation.create({ name: 'blue', labels: { team: 'web', drouter: 'true' } });
  test.ok(first.definitions.isRouted(blue.id));
  const updated = first.definitions.updates.apply('blue', { routed: false, guard: 'strict' });
  test.notOk(first.definitions.isRouted(blue.id), "docker-drouter's label is an option, too");
  expectMatch(test, updated, { id: blue.id, gateway: blue.gateway, labels: { team: 'web' } });
  test.equal(updated.labels['overlayd.guard'], 'strict');
  test.ok(isGatewayReserved(updated, 4), 'the hosts are still the gateway');
  first.close();

  const { definitions } = await localHost(test, directory);
  test.strictSame(definitions.find('blue'), updated);
  test.equal(definitions.updates.apply('blue', { mesh: true }).labels['overlayd.guard'], 'strict');
  test.equal(definitions.tracking.mesh.length, 1);
  test.notOk('overlayd.guard' in definitions.updates.apply('blue', { guard: 'default' }).labels);
  const { subnet } = definitions.creation.create({ name: 'plain' });
  const gateway = subnet?.replace('0/20', '1');
  test.equal(
    definitions.updates.apply('plain', { routed: true }).gateway,
    gateway,
    'the record names the gateway',
  );
  const revision = (): number => definitions.mustResolve('blue').made!.made.revision;
  const before = revision();
  definitions.updates.apply('blue', { mesh: true });
  test.equal(
    revision(),
    before + 1,
    'a repeated value is announced, because another host may have changed it',
  );
});

void t.test('host-source is gateway, unless a user has chosen host, also with 0.8.0', async (test) => {
  const { definitions } = await localHost(test, directoryOf(test));
  const { id } = definitions.creation.create({ name: 'blue' });
  const stored = () => definitions.mustResolve(id).made!;
  const sourceOf = (record = stored()): string => optionOf(definitionOfRecord(record), 'hostSource');
  test.equal(sourceOf(), 'gateway');

  for (const hostSource of ['gateway', 'host', 'gateway'] as const) {
    definitions.updates.apply('blue', { hostSource });
    test.equal(sourceOf(), hostSource);
    test.equal(stored().made.labels['overlayd.host-source'], hostSource, 'a host of 0.8.0 reads the label');
  }

  const labels = withoutLabels(stored().made.labels, ['overlayd.host-source']);
  test.equal(sourceOf({ ...stored(), made: { ...stored().made, labels } }), 'host', 'as 0.8.0 has stored it');
});

void t.test('an impossible update is refused and changes nothing', async (test) => {
  const { definitions } = await localHost(test, directoryOf(test));
  definitions.creation.create({ name: 'inner', internal: true });
  definitions.creation.create({ name: 'own', subnet: '10.9.0.0/24', gateway: '10.9.0.7' });
  definitions.updates.apply('own', { hostGateway: 'default' });
  const labels = Object.fromEntries(Array.from({ length: 15 }, (_, index) => [`k${index}`, 'v']));
  definitions.creation.create({ name: 'full', labels: { ...labels, 'overlayd.idle-gateway': 'true' } });
  definitions.creation.create({ name: 'none', labels: { 'overlayd.host-gateway': 'false' } });
  const before = definitions.list();
  test.throws(() => definitions.updates.apply('none', { routed: true }), { message: /host-gateway=false/ });
  test.throws(() => definitions.updates.apply('inner', { guard: 'off', routed: true }), {
    code: 'OVL_ROUTED',
  });
  test.throws(() => definitions.updates.apply('own', { mesh: true }), {
    code: 'OVL_MESH',
    message: /10\.9\.0\.7\b/,
  });
  test.throws(() => definitions.updates.apply('full', { guard: 'off' }), { message: /no room/ });
  test.throws(() => definitions.updates.apply('overlay', { guard: 'off' }), {
    code: 'OVL_NETWORK_CONFIGURED',
  });
  test.throws(() => definitions.updates.apply('nosuch', { guard: 'off' }), { message: /nosuch/ });
  test.strictSame(definitions.list(), before);
});

void t.test('the guard follows on the ports of running containers', async (test) => {
  const floating = '10.43.9.9';
  const host = await localHost(test, directoryOf(test));
  const { definitions, endpoints, networks, joined, dataplane } = host;
  const { log } = recordingLog();
  const guard = new PortGuard({
    ...host,
    networks: { local: networks, joined, egress: new EgressTable() },
    log,
    isVirtual: () => false,
    isNetAdmin: async () => false,
  });
  test.teardown(() => guard.close());
  definitions.creation.create({ name: 'blue', vni: 7, subnet: '10.43.0.0/16' });
  await endpoints.create({ ...WEB, floating: [floating] });
  const binding = () => [...dataplane.bindings.values()][0];

  definitions.updates.apply('blue', { guard: 'off' });
  expectMatch(test, binding(), { isOpen: true, ips: [...WEB.ips, floating] });
  expectMatch(test, host.records(7)[0], floating);
  definitions.updates.apply('blue', { guard: 'strict' });
  test.strictSame(binding(), { mac: binding()?.mac, ips: WEB.ips });
  test.notMatch(host.records(7)[0], floating, 'other hosts stop sending to the floating address');
});

void t.test(
  'a policy mode rules out guard=off and shared TAPs, and an unknown mode counts as deny',
  async (test) => {
    const { definitions, networks, endpoints } = await localHost(test, directoryOf(test));
    const obstacle = { code: 'OVL_POLICY_OBSTACLE' };
    const both = { 'overlayd.guard': 'off', 'overlayd.policy': 'audit' };
    test.throws(() => definitions.creation.create({ name: 'both', labels: both }), obstacle);
    definitions.creation.create({
      name: 'blue',
      vni: 7,
      subnet: '10.43.0.0/16',
      labels: { 'overlayd.guard': 'off' },
    });
    test.throws(() => definitions.updates.apply('blue', { policy: 'labels' }), obstacle);
    definitions.updates.apply('blue', { policy: 'labels', guard: 'default' });
    test.throws(() => definitions.updates.apply('blue', { guard: 'off' }), obstacle);
    await test.rejects(networks.attach('blue'), obstacle);
    await test.rejects(endpoints.create({ ...WEB, link: 'shared' }), obstacle);
    test.strictSame(endpoints.list(), []);

    test.equal(guardOf({ labels: both }), undefined, 'if two hosts have set both, the guard stays on');
    const modeOf = (text: string): string => optionOf({ labels: { 'overlayd.policy': text } }, 'policy');
    test.strictSame(['off', 'audit', 'quarantine', ''].map(modeOf), ['off', 'audit', 'deny', 'deny']);
    test.equal(lostProtectionText(definitions.find('blue')!, { labels: both }), 'protected by policy');
  },
);
