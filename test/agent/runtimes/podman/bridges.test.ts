/** Reading Podman's bridge networks from the files of netavark. */
import { mkdirSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import tap from 'tap';
import { Bridges } from '../../../../agent/runtimes/podman/bridges.ts';

const HEAD = '10.89.0.1,fd89::1 192.0.2.1\n';
const CACHE = 'c1 10.89.0.2 fd89:0::2 Cache,pair\n';
const PROXY = 'c2 10.89.0.3  proxy,pair 192.0.2.2,192.0.2.3\n';

void tap.test('a container has the names of its own bridges only', async (t) => {
  const aardvark = t.testdir({
    local: `${HEAD}${CACHE}short line\n${PROXY}`,
    'vault%int': '10.89.1.1\nc1 10.89.1.2,nonsense  cache\n',
    'aardvark.pid': '57',
    directory: {},
  });
  const bridges = new Bridges({ aardvark, networks: '', dnsname: '' });
  t.strictSame(
    bridges.of('c1', 0).map(({ name, addresses }) => [name, addresses('cache')]),
    [
      ['local', ['10.89.0.2', 'fd89::2']],
      ['vault', ['10.89.1.2']],
    ],
  );
  const [local, ...others] = bridges.of('c2', 0);
  t.strictSame(others, []);
  t.strictSame([local?.servers, local?.upstream], [['10.89.0.1', 'fd89::1'], ['192.0.2.1']]);
  t.strictSame(local?.entries.get('c2')?.upstream, ['192.0.2.2', '192.0.2.3']);
  t.strictSame(local?.addresses('pair'), ['10.89.0.2', 'fd89::2', '10.89.0.3']);
  t.equal(local?.nameOf?.('10.89.0.3'), 'proxy');
  t.strictSame(bridges.of('c3', 0), []);
});

void tap.test('a file that is being rewritten loses no name', async (t) => {
  const aardvark = t.testdir({});
  const bridges = new Bridges({ aardvark, networks: '', dnsname: '' });
  const file = join(aardvark, 'local');
  const CHANGED_SECONDS = 1_000_000;
  const now = t.capture(Date, 'now', () => CHANGED_SECONDS * 1_000);
  let nowMs = 0;
  const pairIn = (text: string): unknown => {
    writeFileSync(file, text);
    utimesSync(file, CHANGED_SECONDS, CHANGED_SECONDS);
    return bridges.of('c2', (nowMs += 100))[0]?.addresses('pair')?.length;
  };
  for (const text of [HEAD + CACHE + PROXY, '', HEAD, `${HEAD}c2 10.89.0.3  pro`, HEAD + PROXY])
    t.equal(pairIn(text), 3, JSON.stringify(text));
  now.restore();
  t.equal(pairIn(HEAD + PROXY), 1, 'a removed container goes once the file has settled');
  rmSync(file);
  t.strictSame(bridges.of('c2', nowMs + 100), []);
});

void tap.test('the servers of all bridges with DNS are known before they have containers', async (t) => {
  const definition = (driver: string, dns_enabled: boolean, ...gateways: string[]): string =>
    JSON.stringify({ driver, dns_enabled, subnets: gateways.map((gateway) => ({ gateway })) });
  const networks = t.testdir({
    'local.json': definition('bridge', true, '10.89.0.1', 'fd89::1'),
    'silent.json': definition('bridge', false, '10.89.1.1'),
    'blue.json': definition('overlayd', true, '10.55.0.1'),
    'netavark.lock': '',
  });
  t.strictSame(new Bridges({ networks, aardvark: '', dnsname: '' }).allServers(0), ['10.89.0.1', 'fd89::1']);
  t.strictSame(
    new Bridges({ networks: join(networks, 'missing'), aardvark: '', dnsname: '' }).allServers(0),
    [],
  );
});

void tap.test('the servers of a bridge with containers are known without its definition', async (t) => {
  const aardvark = t.testdir({ local: HEAD + CACHE });
  t.strictSame(new Bridges({ aardvark, networks: '', dnsname: '' }).allServers(0), ['10.89.0.1', 'fd89::1']);
});

void tap.test('the first container of a bridge is noticed while no time passes', async (t) => {
  const root = t.testdir({});
  const [aardvark, dnsname] = [join(root, 'networks/aardvark-dns'), join(root, 'cni/dnsname')];
  const bridges = new Bridges({ aardvark, dnsname, networks: '' });
  t.teardown(() => bridges.unwatch());
  const after = async (change: () => unknown): Promise<unknown[]> => {
    bridges.unwatch();
    await new Promise<void>((resolve) => {
      bridges.watchOnce(resolve);
      bridges.of('c1', 0);
      change();
    });
    bridges.watchOnce(() => undefined);
    return bridges.of('c1', 0, 'cache').map(({ name, addresses }) => [name, addresses('pair')]);
  };
  const expected = [['local', ['10.89.0.2', 'fd89::2']]];
  t.strictSame(await after(() => mkdirSync(aardvark, { recursive: true })), []);
  t.strictSame(await after(() => writeFileSync(join(aardvark, 'local'), HEAD + CACHE)), expected);
  t.strictSame(await after(() => rmSync(aardvark, { recursive: true })), []);

  const hosts = join(dnsname, 'local/addnhosts');
  await after(() => mkdirSync(join(dnsname, 'local'), { recursive: true }));
  await after(() => writeFileSync(join(dnsname, 'local/dnsmasq.conf'), 'interface=lo\n'));
  const text = '10.89.0.2\tcache\tpair\nfd89::2\tcache\tpair\n10.89.0.3\tproxy\n';
  t.strictSame(await after(() => writeFileSync(hosts, text)), expected, 'with the CNI backend');
  t.strictSame(await after(() => rmSync(hosts)), expected, 'dnsname is about to write the file again');
  t.strictSame(await after(() => rmSync(dnsname, { recursive: true })), []);
});
