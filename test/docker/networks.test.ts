/**
 * A network is created once for all hosts' Docker engines, and its options change while its containers run.
 */
import { until } from '../../agent/clients/demo/process.ts';
import { expectMatch } from '../match.ts';
import { ANSWER_SECONDS } from '../netns/support/traffic/answers.ts';
import { DriverHosts, dockerTest } from './driver-hosts.ts';
import { IMAGE } from './engine.ts';
import type { DockerContainer, Engine } from './engine.ts';

const LIMIT_MS = 30_000;
const FLOATING = '10.61.0.200';

async function dockerNetworks(engine: Engine): Promise<string> {
  const names = await engine.docker('network', 'ls', '--filter', 'driver=overlayd', '--format', '{{.Name}}');
  return names.split('\n').sort().join(' ').trim();
}

async function hasNetworks(engine: Engine, names: string): Promise<void> {
  const what = `Docker on ${engine.host.name} has the networks "${names}"`;
  await until(what, LIMIT_MS, async () => (await dockerNetworks(engine)) === names);
}

async function pings(from: DockerContainer, to: string, seconds = 1): Promise<boolean> {
  return (await from.exec(['ping', '-n', '-c1', `-W${seconds}`, to])).status === 0;
}

dockerTest('networks are created once and updated in place', async (t) => {
  const hosts = await DriverHosts.start(t, { hosts: 2, args: ['--docker-networks', 'on'] });
  const [a, b] = [hosts.engine(0), hosts.engine(1)];
  const outside = hosts.testbed.addHost();
  const overlayd = async (index: number, ...args: string[]): Promise<string> => {
    const { status, stdout, stderr } = await hosts.daemon(index).client(...args);
    if (status !== 0) throw new Error(`overlayd ${args.join(' ')}: ${stderr}`);
    return stdout + stderr;
  };
  /** Runs on the host that did not create the networks. */
  const update = (network: string, option: string): Promise<string> =>
    overlayd(1, 'networks', 'update', network, '--opt', option);

  await hosts.stopDaemon(1);
  t.notMatch(await overlayd(0, 'networks', 'create', 'blue', '--subnet', '10.60.0.0/16'), /docker network/);
  t.equal(await dockerNetworks(a), 'blue', 'Docker has the network when the command returns');
  const web = await a.run('web', 'blue', { args: ['-p', '8080:80'] });
  await hosts.restartDaemon(1);
  await hasNetworks(b, 'blue');
  const client = await b.run('client', 'blue');
  t.ok(await pings(client, web.ipv4, ANSWER_SECONDS), 'a host that was away gets the network, too');

  await overlayd(0, 'networks', 'create', 'green', '--subnet', '10.61.0.0/16', '--subnet', 'fd61::/64');
  t.equal(await dockerNetworks(b), 'blue green', 'so has the Docker of every other live host');
  await a.docker('network', 'create', '-d', 'overlayd', '--ipam-driver', 'overlayd', 'compose');
  await hosts.networkKnown('compose');
  await hasNetworks(b, 'blue green');
  await b.docker('network', 'rm', 'green');
  await hasNetworks(b, 'blue green');
  t.pass('a network that Docker created is not mirrored, and a deleted mirror returns');
  const db = await b.run('db', 'green', { args: ['--cap-add', 'NET_ADMIN'] });

  await t.test('routed', async (sub) => {
    sub.notOk(await pings(web, db.ipv4), 'the networks are isolated at first');
    await update('blue', 'routed');
    sub.equal(
      await update('green', 'routed'),
      'network green: mesh=false, routed=true, guard=default, policy=off\n',
    );
    await until('web reaches db', LIMIT_MS, () => pings(web, db.ipv4));
    await until('db reaches its neighbour on the same host', LIMIT_MS, () => pings(db, client.ipv4));
    await update('green', 'routed=false');
    await until('web no longer reaches db', LIMIT_MS, async () => !(await pings(web, db.ipv4)));
    sub.notOk(await pings(db, client.ipv4), 'the networks are isolated again on one host, too');
    sub.ok(await pings(db, outside.ipv4, ANSWER_SECONDS), 'outbound access remains');
  });

  await t.test('mesh', async (sub) => {
    const answers = async (engine: Engine, port = 8080): Promise<boolean> => {
      const url = `http://${engine.host.ipv4}:${port}/`;
      const script = `fetch('${url}', { signal: AbortSignal.timeout(2000) }).then((r) => r.text()).then(console.log)`;
      return (await outside.exec([process.execPath, '-e', script])).stdout.trim() === 'web';
    };
    await until('the port answers on its own host', LIMIT_MS, () => answers(a));
    await overlayd(1, 'services', 'publish', 'web', '8081:80');
    for (const engine of [b, a])
      await until('the published port answers', LIMIT_MS, () => answers(engine, 8081));
    sub.notOk(await answers(b), 'the port of -p stays closed on the other host');
    const listed = await overlayd(1, 'services');
    sub.match(listed, '*:8081->80/tcp');
    sub.match(listed, 'h1:8080->80/tcp');
    await update('blue', 'mesh');
    for (const engine of [b, a]) await until('the mesh port answers', LIMIT_MS, () => answers(engine));
    sub.match(
      await update('blue', 'mesh=false'),
      /warning: the ports of "overlayd services publish" stay open/,
    );
    await until('the mesh port closes', LIMIT_MS, async () => !(await answers(b)));
    await until('the port still answers on its own host', LIMIT_MS, () => answers(a));
    await until('the published port still answers', LIMIT_MS, () => answers(b, 8081));
    await overlayd(1, 'services', 'unpublish', 'web', '8081');
    for (const engine of [b, a])
      await until('the published port closes', LIMIT_MS, async () => !(await answers(engine, 8081)));
  });

  await t.test('guard', async (sub) => {
    const peer = await a.run('peer', 'green');
    const pingsFrom = async (source: string): Promise<boolean> =>
      (await db.exec(['ping', '-n', '-c1', '-W1', '-I', source, peer.ipv4])).status === 0;
    const isAnnounced = async (): Promise<boolean> =>
      (await hosts.daemon(0).fdb()).some(({ ips }) => ips.includes(FLOATING));
    await db.exec(['ip', 'addr', 'add', `${FLOATING}/16`, 'dev', 'eth0']);
    await until('db uses a floating address', LIMIT_MS, () => pingsFrom(FLOATING));
    await update('green', 'guard=strict');
    await until('the floating address is withdrawn', LIMIT_MS, async () => !(await isAnnounced()));
    sub.notOk(await pingsFrom(FLOATING), 'strict: the running container has lost the floating address');
    await until('db still uses its own address', LIMIT_MS, () => pingsFrom(db.ipv4));
    await update('green', 'guard=off');
    await until('without a guard db may use the address', LIMIT_MS, () => pingsFrom(FLOATING));
  });

  await t.test('removal', async (sub) => {
    await overlayd(1, 'services', 'publish', 'db', '5432-5434:80-82', '53:53/udp');
    await b.run('job', 'green');
    await b.docker('kill', 'job');
    await a.docker('create', '--name', 'unused', '--network', 'green', IMAGE);
    await a.docker('create', '--name', 'composed', '--network', 'compose', IMAGE);
    const stranded = [
      /ports of db end with network "green": 53:53\/udp, 5432-5434:80-82\/tcp\./,
      /on h1 cannot start without network "green".*: unused\./,
      /on h2 cannot start without network "green".*: job\./,
    ];
    await until('the refusal names the ports and the stopped containers', LIMIT_MS, async () => {
      const { stderr } = await hosts.daemon(0).client('networks', 'rm', 'green');
      return [...stranded, /only stopped must be recreated/].every((each) => each.test(stderr));
    });
    const removed = await hosts.daemon(0).client('networks', 'rm', 'green', '--force');
    sub.equal(removed.stdout, 'network green removed\n');
    for (const warning of stranded) sub.match(removed.stderr, warning);
    sub.notMatch(removed.stderr, 'unknown');
    sub.equal(await dockerNetworks(a), 'blue compose', 'the network is gone when the command returns');
    await hasNetworks(b, 'blue');
    await overlayd(0, 'networks', 'create', 'green', '--internal');
    await hasNetworks(b, 'blue green');
    sub.equal(await b.docker('network', 'inspect', '-f', '{{.Internal}}', 'green'), 'true');
    await sub.rejects(b.docker('start', 'job'), /not found/, 'the stopped container cannot start');
    for (const verb of ['disconnect', 'connect']) await b.docker('network', verb, 'green', 'job');
    await sub.resolves(b.docker('start', 'job'), 'it starts after the commands of the warning');
    await b.docker('rm', '-f', 'job');

    expectMatch(
      sub,
      JSON.parse((await hosts.daemon(1).client('networks', 'rm', 'compose', '-o', 'json')).stdout),
      {
        stranded: { stopped: [{ host: 'h1', keepsNetwork: true, names: ['composed'] }] },
        warnings: [/create network "compose" again with its old settings/],
      },
    );
    sub.equal(
      await overlayd(0, 'docker-cleanup'),
      'Docker network green removed\nDocker network blue is kept, because containers use it\n',
    );
    const advice = await overlayd(0, 'networks', 'create', 'red', '--subnet', '10.62.0.0/16');
    const line = 'docker network create -d overlayd --ipam-driver overlayd --subnet 10.62.0.0/16 red';
    sub.match(advice, line, 'without mirroring the command prints the line for Docker');
    sub.equal(await dockerNetworks(a), 'blue compose');
  });
});
