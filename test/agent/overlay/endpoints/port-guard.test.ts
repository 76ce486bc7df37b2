/** Which addresses containers may take, and what is said of those that they may not. */
import { setImmediate as turn } from 'node:timers/promises';
import tap from 'tap';
import type { Test } from 'tap';
import type { RefusedFrame } from '../../../../agent/datapath/dataplane/dataplane.ts';
import { PortGuard } from '../../../../agent/overlay/endpoints/port-guard.ts';
import { EgressTable } from '../../../../agent/overlay/networks/local/egress.ts';
import { optionLabels } from '../../../../agent/overlay/networks/options.ts';
import type { GuardMode } from '../../../../agent/overlay/networks/options.ts';
import { expectMatch } from '../../../match.ts';
import { recordingLog } from '../../recording-log.ts';
import { localHost } from '../networks/local-host.ts';
import type { LocalHost } from '../networks/local-host.ts';

const WEB = {
  id: 'e1',
  network: 'blue',
  link: { tap: 'ovl1' },
  mac: '02:42:0a:37:00:02',
  ips: ['10.55.0.2'],
  runtime: 'test',
  workload: { name: 'web' },
  // Or the next run would take it for gone with its container.
  netns: '/proc/self/ns/net',
};
const DB = {
  id: 'e2',
  network: 'blue',
  link: { tap: 'ovl2' },
  mac: '02:42:0a:37:00:03',
  ips: ['10.55.0.3'],
  runtime: 'test',
  workload: { name: 'db' },
};
const WEB_MAC = 0x0242_0a37_0002;
const WEB_PORT = 1;

interface Scene extends LocalHost {
  readonly guard: PortGuard;
  /** Endpoints that Docker was asked about. */
  readonly asked: string[];
  refuse(frame: Partial<RefusedFrame>): Promise<void>;
  /** What the port of "web" may send from. */
  ips(): readonly string[] | undefined;
}

async function scene(t: Test, directory: string, mode?: GuardMode, isNetAdmin = true): Promise<Scene> {
  const host = await localHost(t, directory);
  const { endpoints, networks, dataplane } = host;
  const { log, lines } = recordingLog();
  const asked: string[] = [];
  const guard = new PortGuard({
    ...host,
    networks: { local: networks, joined: host.joined, egress: new EgressTable() },
    isVirtual: (_network, ip) => ip.endsWith('.177'),
    isNetAdmin: async ({ id }) => {
      asked.push(id);
      return isNetAdmin;
    },
    log,
  });
  t.teardown(() => guard.close());
  if (networks.find('blue') === undefined) {
    await networks.create({
      name: 'blue',
      vni: 7,
      subnet: '10.55.0.0/16',
      labels: optionLabels({ guard: mode }),
    });
    for (const endpoint of [WEB, DB]) await endpoints.create(endpoint);
  }
  return {
    ...host,
    lines,
    guard,
    asked,
    async refuse(frame) {
      const network = host.joined.list().find(({ name }) => name === 'blue')!.index;
      const rest = { reason: 'guard-ip', mac: WEB_MAC, ip: '10.55.9.9', claim: 'announced' } as const;
      dataplane.emit({ type: 'refused', network, port: WEB_PORT, ...rest, ...frame });
      for (let i = 0; i < 5; i++) await turn();
    },
    ips: () => dataplane.bindings.get(WEB_PORT)?.ips,
  };
}

void tap.test("the hosts' gateway address is refused, and the fix gives it to the container", async (t) => {
  const host = await scene(t, t.testdir({}));
  await host.refuse({ ip: '10.55.0.1' });
  t.same(host.ips(), ['10.55.0.2']);
  expectMatch(t, host.guard.findings(), [
    { cure: '"overlayd networks update blue --opt host-gateway=false"' },
  ]);

  host.definitions.updates.apply('blue', { hostGateway: false });
  await host.refuse({ ip: '10.55.0.1' });
  t.same(host.ips(), ['10.55.0.2', '10.55.0.1']);
  t.same(host.guard.findings(), []);
});

void tap.test("a service's virtual IP is refused", async (t) => {
  const host = await scene(t, t.testdir({}));
  await host.refuse({ ip: '10.55.176.177' });
  t.same(host.ips(), ['10.55.0.2']);
  expectMatch(t, host.guard.findings(), [{ what: /a service has it as its virtual IP/ }]);
});

void tap.test('a free address is taken, announced, and kept over a restart', async (t) => {
  const directory = t.testdir({});
  const first = await scene(t, directory);
  await first.refuse({});
  t.same(first.ips(), ['10.55.0.2', '10.55.9.9']);
  t.same(first.dataplane.announced, ['1 10.55.9.9']);
  expectMatch(t, first.records(7)[0], '10.55.9.9', 'and the cluster is told');
  await first.refuse({});
  t.equal(first.dataplane.announced.length, 1, 'a frame that was on its way says nothing new');
  t.same(first.guard.findings(), []);
  first.close();

  const second = await scene(t, directory);
  t.same(second.ips(), ['10.55.0.2', '10.55.9.9']);
  expectMatch(t, second.records(7)[0], '10.55.9.9');
});

void tap.test('an announcement right behind a mere use of the address takes it over', async (t) => {
  const host = await scene(t, t.testdir({}));
  await host.refuse({ port: WEB_PORT + 1, mac: WEB_MAC + 1 });
  for (let change = host.state.pollChange(); change !== undefined; change = host.state.pollChange())
    host.reconciler.handleChanges([change]);
  await host.refuse({ claim: 'stated' });
  t.same(host.ips(), ['10.55.0.2']);
  await Promise.all([host.refuse({ claim: 'stated' }), host.refuse({})]);
  t.same(host.ips(), ['10.55.0.2', '10.55.9.9']);
});

void tap.test('what is not to be taken', async (t) => {
  const host = await scene(t, t.testdir({}));
  const refused = async (ip: string): Promise<string | undefined> => {
    await host.refuse({ ip });
    t.same(host.ips(), ['10.55.0.2'], ip);
    return host.lines.at(-1)?.message;
  };
  t.match(await refused('10.55.0.3'), /^container web on network "blue": address 10\.55\.0\.3\b.*another/);
  for (const ip of ['10.55.255.255', '10.56.0.1']) await refused(ip);
  t.equal(host.lines.length, 1, 'one line a container and kind');
  expectMatch(t, host.guard.findings(), [{ check: 'guard', severity: 'warn', cure: /blue --opt guard=off/ }]);
  for (let i = 1; i < 9; i++) await host.refuse({ ip: `10.55.9.${i}` });
  t.equal(host.ips()?.length, host.dataplane.limits.bindingIps, 'no more than a port has room for');
});

void tap.test('without NET_ADMIN, and on a strict network, none', async (t) => {
  const plain = await scene(t, t.testdir({}), undefined, false);
  for (let i = 1; i < 100; i++) await plain.refuse({ ip: `10.55.9.${i}` });
  t.same(plain.ips(), ['10.55.0.2']);
  expectMatch(t, plain.lines, [{ level: 'warn', message: /web.*10\.55\.9\.1,.*capability NET_ADMIN/ }]);
  t.same(plain.asked, ['e1'], 'Docker is not asked for every frame');

  const strict = await scene(t, t.testdir({}), 'strict');
  await strict.refuse({});
  t.same(strict.ips(), ['10.55.0.2']);
  expectMatch(t, strict.lines, [{ message: /guard=strict/ }]);
  t.same(strict.asked, []);
});

void tap.test('an open network binds to nothing', async (t) => {
  const { dataplane } = await scene(t, t.testdir({}), 'off');
  t.match(dataplane.bindings.get(WEB_PORT), { isOpen: true });
});

void tap.test('the other kinds, each by its name', async (t) => {
  const host = await scene(t, t.testdir({}));
  const frame = { claim: 'none' } as const;
  await host.refuse({ ...frame, reason: 'guard-dhcp', ip: '10.55.0.2' });
  await host.refuse({ ...frame, reason: 'guard-ra', ip: 'fe80::1' });
  await host.refuse({ ...frame, reason: 'guard-mac', ip: undefined, mac: 5 });
  await host.refuse({ ...frame, reason: 'guard-ip', ip: undefined });
  expectMatch(
    t,
    host.lines.map(({ message }) => message),
    [/DHCP server/, /router advertisements/, /MAC 00:00:00:00:00:05/, /hide their address/],
  );
  t.equal(host.guard.findings().length, 4);
  await host.refuse({ port: 7 });
  t.equal(host.lines.length, 4, 'of a port that is gone');
});
