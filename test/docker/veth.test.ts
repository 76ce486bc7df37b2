/** Docker's containers with a veth pair: joining and leaving, failed starts, a deleted interface, and nothing left afterwards. */
import { until } from '../../agent/demo/process.ts';
import { ANSWER_MS } from '../netns/answers.ts';
import { endpointInterfaces, hostInterfacesOf } from '../netns/endpoint-interfaces.ts';
import { DriverHosts, dockerTest, failures } from './driver-hosts.ts';
import { IMAGE } from './engine.ts';
import type { DockerContainer } from './engine.ts';

const MAC = '02:11:22:33:44:55';

const link = async (container: DockerContainer, device = 'eth0'): Promise<string> =>
  (await container.exec(['ip', '-o', '-d', 'link', 'show', 'dev', device])).stdout;

dockerTest('containers get a veth pair, and Docker leaves no interface behind', async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 1, args: ['--fast-path', 'local'] });
  const engine = hosts.engine(0);
  /** The host has two interfaces for each endpoint of these containers, and no others. */
  const checkInterfaces = async (what: string, ...names: string[]): Promise<void> => {
    const format = '{{range .NetworkSettings.Networks}}{{.EndpointID}} {{end}}';
    const ids = (await engine.docker('inspect', '-f', format, ...names)).split(/\s+/);
    t.strictSame(endpointInterfaces(engine.host), ids.flatMap(hostInterfacesOf).toSorted(), what);
  };
  await hosts.createNetwork('blue', ['--subnet', '10.55.0.0/16']);
  await hosts.createNetwork('red', [
    '--subnet',
    '10.56.0.0/16',
    '--opt',
    'com.docker.network.driver.mtu=1300',
  ]);
  const one = await engine.run('one', 'blue', { args: ['-p', '8080:80'] });
  const two = await engine.run('two', 'blue', { args: ['--mac-address', MAC] });
  t.match(await link(one), /mtu 1450 .* veth .* gso_max_segs 44 /);
  t.match(await link(two), new RegExp(`link/ether ${MAC} .* veth `), "the user's MAC is used");
  t.strictSame(await failures([one, two]), []);
  await checkInterfaces('the host ends and the TAPs stay on the host', 'one', 'two');

  await engine.docker('network', 'connect', 'red', 'two');
  t.match(await link(two, 'eth1'), /mtu 1300 .* veth .* gso_max_segs 49 /, 'each network has its own MTU');
  await checkInterfaces('a second network adds a pair', 'one', 'two');
  await engine.docker('network', 'disconnect', 'red', 'two');
  t.equal(await link(two, 'eth1'), '');
  await checkInterfaces('disconnecting removes it', 'one', 'two');

  const failedStarts = {
    'a port that is taken': ['-p', '8080:80', IMAGE, 'true'],
    'a missing program': [IMAGE, '/no-such-program'],
  };
  for (const [cause, args] of Object.entries(failedStarts)) {
    t.not((await engine.tryDocker('run', '--network', 'blue', ...args)).status, 0);
    await checkInterfaces(`a start that fails for ${cause} leaves nothing`, 'one', 'two');
  }

  await two.exec(['ip', 'link', 'delete', 'eth0']);
  const lost = async (): Promise<string[]> =>
    ((await hosts.daemon(0).status()).lostInterfaces ?? []).map(({ what }) => what);
  await until('the deleted interface is reported', ANSWER_MS, async () => (await lost()).length > 0);
  t.match(await lost(), [/container two has lost its interface on network blue/]);
  await until('its TAP is deleted too', ANSWER_MS, () => endpointInterfaces(engine.host).length === 2);
  await engine.docker('restart', '-t', '0', 'two');
  t.strictSame(await lost(), []);
  t.strictSame(await failures([one, await engine.container('two', 'blue')]), [], 'a restart repairs it');

  const [, tap] = hostInterfacesOf(
    await engine.docker('inspect', '-f', '{{.NetworkSettings.Networks.blue.EndpointID}}', 'one'),
  );
  engine.host.ip('link', 'del', tap);
  await until('a deleted TAP is replaced', ANSWER_MS, () => endpointInterfaces(engine.host).includes(tap));
  t.strictSame(await failures([one, await engine.container('two', 'blue')]), [], 'without a restart');

  await engine.docker('rm', '-f', 'one', 'two');
  t.strictSame(await hosts.leftovers(0), []);
});
