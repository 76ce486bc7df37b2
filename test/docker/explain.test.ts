/**
 * `overlayd explain` names the one cause for containers of the Docker driver, and a correct installation
 * shows no drops.
 */
import { until } from '../../agent/demo/process.ts';
import type { Explanation } from '../../agent/inspect/explain/schemas.ts';
import { hostInterfacesOf } from '../netns/endpoint-interfaces.ts';
import { whileFrozen } from '../netns/cluster.ts';
import { DriverHosts, dockerTest } from './driver-hosts.ts';

const DRIVER = ['network', 'create', '-d', 'overlayd', '--ipam-driver', 'overlayd'];

dockerTest('each problem has its own message', async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 2 });
  const [first, second] = [hosts.engine(0), hosts.engine(1)];
  await hosts.createNetwork('front', ['--subnet', '10.55.0.0/16']);
  await second.docker(...DRIVER, '--subnet', '10.56.0.0/16', 'blue');
  await first.docker(...DRIVER, '--subnet', '10.57.0.0/16', '--internal', 'vault');
  const client = await first.run('client', 'front');
  const web = await second.run('web', 'front', { args: ['--label', 'overlayd.service=shop'] });
  await second.run('db', 'blue');
  await first.run('secret', 'vault');
  await until(
    'traffic passes',
    30_000,
    async () => (await client.exec(['ping', '-c1', '-W1', web.ipv4])).status === 0,
  );
  for (const daemon of hosts.daemons) t.match((await daemon.client('status')).stdout, /^drops +none$/m);

  const explain = (...args: string[]): ReturnType<(typeof hosts.daemons)[0]['client']> =>
    hosts.daemon(0).client('explain', ...args);
  await until(
    'the service is known',
    30_000,
    async () => (await explain('client', 'shop', '--port', '80')).status === 0,
  );
  const cases: [args: string, status: number, output: RegExp][] = [
    ['client shop --port 80', 0, /h2: delivers the packet to web .*\nThe packet arrives\.\n$/],
    ['client shop', 0, /overlayd answers the ping itself/],
    [
      'client db --port 80',
      1,
      /client is on network "front" and db is on "blue"\. Neither network is routed\.\nFix: Attach client to "blue"/,
    ],
    ['db web', 1, /h2: rejects the packet.*\n.*db is on network "blue" and web is on "front"/],
    [
      'client 10.55.9.9',
      1,
      /No container or service on network "front" is known to have the address 10\.55\.9\.9/,
    ],
    ['client 10.55.0.1', 0, /delivers the packet to the gateway/],
    ['client 10.55.0.1 --port 80', 0, /The packet leaves the overlay network/],
    ['client 192.0.2.80 --port 80', 0, /The packet leaves the overlay network/],
    ['secret 192.0.2.80', 1, /outside network "vault", which is internal/],
    ['secret shop --port 80', 1, /shop is a service of "front"/],
  ];
  for (const [args, status, stdout] of cases)
    t.match(await explain(...args.split(' ')), { status, stdout }, args);
  t.match(await explain('client', 'nobody'), {
    status: 5,
    stderr: /there is no container or service "nobody"/,
  });

  // Another interface with the name of the TAP keeps overlayd from recreating the deleted interface.
  const id = await second.docker('inspect', '-f', '{{.NetworkSettings.Networks.front.EndpointID}}', 'web');
  const [, tap] = hostInterfacesOf(id);
  await whileFrozen(hosts.daemon(1), async () => {
    await web.exec(['ip', 'link', 'del', 'eth0']);
    await second.host.exec(['ip', 'link', 'del', tap]);
    second.host.ip('link', 'add', tap, 'type', 'bridge');
  });
  const lost = { arrives: false, legs: [{ cause: 'interface-lost', fix: /docker restart web/ }] };
  const explained = (from: string, to: string): Promise<Explanation> =>
    hosts.daemon(0).json('explain', from, to);
  await until(
    'h1 has dropped the record',
    30_000,
    async () => !(await hosts.daemon(0).fdb()).some(({ mac }) => mac === web.mac),
  );
  t.match(await explained('client', 'web'), lost);
  t.match(await explained('client', web.ipv4), lost);
  t.match(await explained('web', 'client'), lost);
});
