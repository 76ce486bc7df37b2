/** Each key of a network is carried over or refused. The tests with real engines follow the fixes. */
import tap from 'tap';
import type { Deployment } from '../../../../agent/clients/compose/cluster.ts';
import { localNetworkWarnings } from '../../../../agent/clients/compose/local-networks.ts';
import {
  checkNetworks,
  creationOf,
  networkWarnings,
} from '../../../../agent/clients/compose/network-checks.ts';
import { sentence } from '../../../../agent/platform/base/errors.ts';
import type { OverlaydError } from '../../../../agent/platform/base/errors.ts';
import { expectMatch } from '../../../match.ts';
import { deploymentOf } from './deployments.ts';
import type { Situation } from './deployments.ts';
import { on, placed } from './projects.ts';

const BRIDGE = 'com.docker.network.bridge';

/** The service `db` runs on this host, on a network that is `shop` unless the settings have another name. */
function withNetwork(settings: object, situation: Situation = {}, attachment: object = {}): Deployment {
  const db = { ...on('a'), networks: { back: attachment } };
  return deploymentOf({ db }, { ...situation, top: { networks: { back: { name: 'shop', ...settings } } } });
}

function refusalOf(deployment: Deployment): string {
  try {
    checkNetworks(deployment);
    return '';
  } catch (error) {
    return sentence(error as OverlaydError);
  }
}

const pools = (...config: object[]): object => ({ ipam: { config } });
const options = (given: object): object => ({ driver_opts: given });

void tap.test('the command that creates a network has all its settings', async (t) => {
  const dual = pools({ subnet: 'fd50:0::/64' }, { subnet: '10.9.0.0/24', gateway: '10.9.0.254' });
  const cases: [settings: object, flags: string | RegExp][] = [
    [{ attachable: true, 'x-note': 1, ipam: { driver: 'default' } }, ''],
    [dual, '--subnet 10.9.0.0/24 --subnet fd50::/64 --gateway 10.9.0.254'],
    [{ ...dual, enable_ipv6: false }, '--subnet 10.9.0.0/24 --gateway 10.9.0.254'],
    [{ ...dual, enable_ipv4: false }, '--subnet fd50::/64'],
    [pools({ subnet: '10.9.0.0/24', ip_range: '10.9.0.0/24' }), '--subnet 10.9.0.0/24'],
    [{ enable_ipv6: true }, /^--subnet 10\.\S+ --subnet fd\S+$/],
    [options({ 'com.docker.network.enable_ipv6': 'true' }), /^--subnet 10\.\S+ --subnet fd\S+$/],
    [pools({ subnet: 'fd50::/64' }), /^--subnet 10\.\S+ --subnet fd50::\/64$/],
    [{ enable_ipv4: false, enable_ipv6: true }, /^--subnet fd\S+$/],
    [{ internal: true, ...options({ encrypted: '', vni: 9 }) }, '--vni 9 --encrypted --internal'],
    [options({ 'com.docker.network.driver.mtu': 1400, encrypted: 'no' }), '--mtu 1400 --opt encrypted=false'],
    [options({ policy: 'deny', [`${BRIDGE}.enable_icc`]: 'false' }), '--opt policy=deny'],
    [options({ masquerade: 'false', name: 'new' }), '--label overlayd.masquerade=false'],
    [{ labels: { 'overlayd.encrypted': '', 'overlayd.guard': 'strict' } }, '--encrypted --opt guard=strict'],
    [{ labels: { owner: 'a $b' } }, "--label 'owner=a $b'"],
  ];
  for (const [settings, flags] of cases) {
    const deployment = withNetwork({ name: 'new', ...settings });
    const creation = (): string => creationOf(deployment.networks[0]!, deployment)!;
    const printed = creation().replace(/^overlayd networks create new ?/, '');

    t.strictSame([refusalOf(deployment), creation()], ['', creation()], 'accepted, and always the same');
    if (typeof flags === 'string') t.equal(printed, flags);
    else t.match(printed, flags);
  }
});

void tap.test('any other setting is refused by name, in the terms of the file', async (t) => {
  const subnet = '10.9.0.0/24';
  const cases: [settings: object, expected: string | RegExp][] = [
    [{ isolated: true }, 'does not know the key isolated.'],
    [{ constructor: 1 }, 'does not know the key constructor.'],
    [{ ipam: { strict: true } }, 'does not know the key ipam.strict.'],
    [pools({ subnet, lease: 1 }), 'does not know the key ipam.config.lease.'],
    [pools({ subnet, ip_range: '10.9.0.0/25' }), 'ip_range 10.9.0.0/25 would have no effect'],
    [pools({ subnet, aux_addresses: { nas: '10.9.0.2' } }), 'aux_addresses would not be reserved'],
    [pools({ subnet }, { subnet: '10.8.0.0/24' }), 'ipam.config has 2 IPv4 subnets'],
    [pools({ subnet, gateway: '10.8.0.1' }), 'gateway 10.8.0.1 is not in subnet'],
    [pools({ gateway: '10.8.0.1' }), 'gateway 10.8.0.1 needs an IPv4 subnet'],
    [pools({ subnet: 'ten' }), 'subnets: '],
    [{ ipam: { driver: 'dhcp' } }, 'ipam.driver dhcp'],
    [{ ipam: { options: { lease: '1' } } }, 'lease in ipam.options'],
    [{ enable_ipv4: false }, 'enable_ipv4 is false'],
    [
      options({ [`${BRIDGE}.host_binding_ipv4`]: '127.0.0.1' }),
      /binding_ipv4=127.*"ports: \[127.0.0.1:8080:80]"/,
    ],
    [options({ [`${BRIDGE}.enable_icc`]: 'false' }), /enable_icc=false.*"policy: deny" in driver_opts/],
    [options({ [`${BRIDGE}.enable_ip_masquerade`]: 'false' }), '"masquerade: false" in driver_opts'],
    [options({ [`${BRIDGE}.gateway_mode_ipv4`]: 'isolated' }), 'gateway_mode_ipv4=isolated'],
    [options({ 'com.docker.network.advertise_addr_ms': 100 }), 'advertise_addr_ms=100'],
    [options({ 'com.docker.network.enable_ipv6': 'maybe' }), 'must be true or false'],
    [options({ 'com.docker.network.future': 1 }), 'com.docker.network.future=1'],
    [options({ isolate: 'true' }), 'isolate=true'],
    [options({ polcy: 'deny' }), 'unknown option "polcy" in driver_opts (did you mean "policy"?)'],
    [options({ mtu: 'big' }), 'the option "mtu" must be an integer'],
    [options({ name: 'other' }), 'the option name=other'],
    [options({ policy: 'deny', guard: 'off' }), 'cannot have both'],
    [{ internal: true, ...options({ mesh: '' }) }, 'cannot have mesh ports'],
    [{ labels: { 'overlayd.polcy': 'deny' } }, 'unknown label overlayd.polcy'],
    [{ labels: { 'overlayd.policy': 'off' }, ...options({ policy: 'deny' }) }, 'contradicts'],
    [{ labels: { note: 'a\nb' } }, 'the label note has a control character'],
    [{ external: true, ...pools({ subnet, ip_range: '10.9.0.0/25' }) }, 'ip_range'],
  ];
  for (const [settings, expected] of cases) {
    const refusal = refusalOf(withNetwork(settings));
    t.match(refusal, expected);
    t.equal(refusal.match(/network "back"/g)?.length, 1, refusal);
    t.notMatch(refusal, / --?[a-z]/, 'no flag');
  }

  const several = { isolated: true, ipam: { driver: 'dhcp' }, ...options({ one: 1, two: 2 }) };
  t.equal(refusalOf(withNetwork(several)).match(/network "back"/g)?.length, 4, 'all at once');
  for (const kept of [{ driver: 'macvlan' }, { driver: 'overlayd' }, { external: true, name: 'lan' }])
    t.equal(refusalOf(withNetwork({ ...several, ...kept })), '', 'Compose gets the settings of this network');

  const linkLocal = { link_local_ips: ['169.254.1.1'] };
  t.match(refusalOf(withNetwork({}, {}, linkLocal)), 'the link_local_ips of "db"');
  t.equal(refusalOf(withNetwork(options({ guard: 'off' }), {}, linkLocal)), '');
});

void tap.test('an existing network must have the restrictions of the file', async (t) => {
  const having = (name: string, value: string): object => ({ labels: { [`overlayd.${name}`]: value } });
  const cases: [settings: object, lacking: object, equal: object, expected: RegExp][] = [
    [{ internal: true }, {}, { internal: true }, /not internal.*networks rm shop/],
    [options({ encrypted: '' }), {}, { encrypted: true }, /not encrypted.*update shop --encrypted"/],
    [having('policy', 'deny'), having('policy', 'labels'), having('policy', 'deny'), /--opt policy=deny"/],
    [options({ guard: 'strict' }), {}, having('guard', 'strict'), /--opt guard=strict"/],
    [options({ 'host-gateway': 'false' }), {}, having('host-gateway', 'false'), /--opt host-gateway=false"/],
    [
      options({ 'egress-via': 'internet@b' }),
      {},
      having('egress-via', 'internet@b'),
      /egress-via=internet@b/,
    ],
    [options({ masquerade: 'false' }), {}, having('masquerade', 'false'), /masquerade is true.*networks rm/],
    [options({ mesh: 'false' }), having('mesh', 'true'), {}, /--opt mesh=false"/],
    [options({ discovery: '' }), having('discovery', 'all'), having('discovery', 'true'), /--opt discovery"/],
    [{ enable_ipv6: false }, { subnet6: 'fd50::/64' }, {}, /it has an IPv6 subnet/],
    [{ driver: 'overlayd', internal: true }, {}, { internal: true }, /not internal/],
    [having('policy', 'deny'), { createdBy: '' }, having('policy', 'deny'), /hosts' configuration/],
  ];
  for (const [settings, lacking, equal, expected] of cases) {
    t.match(refusalOf(withNetwork(settings, { shop: lacking })), expected);
    const deployment = withNetwork(settings, { shop: equal });
    t.strictSame([refusalOf(deployment), networkWarnings(deployment)], ['', []]);
  }
  t.equal(refusalOf(withNetwork({}, { shop: { internal: true, encrypted: true } })), '');
});

void tap.test('the other differences of a network share one warning', async (t) => {
  const settings = { enable_ipv6: true, labels: { team: 'web' }, ...options({ mtu: 1300, mesh: '' }) };
  const deployment = withNetwork(settings);
  t.equal(refusalOf(deployment), '');
  expectMatch(t, networkWarnings(deployment), [
    /mtu is 1450.*label team.*option mesh.*no IPv6 subnet.*networks rm/,
  ]);
  expectMatch(t, networkWarnings(withNetwork(options({ mesh: '' }))), ['networks update shop --opt mesh"']);
});

void tap.test('a setting that names a default network which has another name', async (t) => {
  const deployment = deploymentOf({ db: on('a') }, {});
  const { services } = placed({ web: { ...on('a'), labels: { network: 'shop_default' } } });
  expectMatch(t, networkWarnings({ ...deployment, services }), [/"web" name.*"--network shop_default"/]);
});

void tap.test("Docker's own networks", async (t) => {
  const having = (name: string, driver: string, labels = {}): Situation => ({
    engine: { byName: new Map([[name, { driver, labels, isInUse: true }]]) },
  });
  const stack = { 'com.docker.stack.namespace': 'old' };
  t.match(refusalOf(withNetwork({}, having('shop', 'overlay', stack))), '"docker stack rm old"');
  t.match(refusalOf(withNetwork({}, having('shop', 'bridge'))), 'run "docker network rm shop"');
  t.equal(refusalOf(withNetwork({}, having('shop', 'macvlan'))), '', 'it may be on a TAP');
  t.equal(refusalOf(deploymentOf({ db: on('b') }, having('shop', 'bridge'))), '', 'no service here uses it');

  t.strictSame(networkWarnings(withNetwork({ external: true, name: 'lan' }, having('lan', 'ipvlan'))), []);
  const moved = deploymentOf({ db: on('a') }, having('shop_default', 'overlayd'));
  expectMatch(t, networkWarnings(moved), ['former network "shop_default"']);
  const engine = { byName: new Map(), failure: 'permission denied' };
  expectMatch(t, networkWarnings(withNetwork({}, { engine })), [/^cannot check.*permission denied/]);
});

void tap.test('networks with another driver', async (t) => {
  const warningsOf = (driver: string, first: object, second: object): string[] => {
    const networks = { x: { name: 'x', driver }, y: { name: 'y', driver }, z: { name: 'z' } };
    const project = placed(
      { db: { ...on('a'), networks: first }, web: { ...on('b'), networks: second } },
      { networks },
    );
    return localNetworkWarnings(project.networks, project.services);
  };
  const both = { x: null, y: null };
  expectMatch(t, warningsOf('bridge', both, both), [/^networks "x", "y" have the driver bridge/]);

  const [warning, ...others] = warningsOf('macvlan', { x: null }, { x: null });
  t.match(warning, /names do not resolve.*the same address/);
  t.strictSame([warning?.includes('driver: overlay'), others], [false, []]);
  const fixed = (last: number): object => ({ x: { ipv4_address: `192.0.2.${last}` }, z: null });
  t.strictSame(warningsOf('macvlan', fixed(1), fixed(2)), [], 'the advice ends the warning');
});
