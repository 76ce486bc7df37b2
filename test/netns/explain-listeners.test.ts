/** What `explain` says about the receiving program, and about a misspelt name. */
import { until } from '../../agent/demo/process.ts';
import type { Background } from '../../agent/demo/process.ts';
import { listenersOn } from '../../agent/inspect/explain/container-sockets.ts';
import { listenerRemark } from '../../agent/inspect/explain/listeners.ts';
import { Namespaces } from '../../agent/runtimes/attachments/namespaces.ts';
import { connects, startAttachedHosts } from '../drills/attached-hosts.ts';
import { Fix } from '../drills/drill.ts';
import { testbedFor } from './cluster.ts';
import { netnsTest } from './guard.ts';

const WAIT_MS = 30_000;
const SERVER = `const listen = (port, host) => new Promise((done) => require('net').createServer().listen(port, host, done));
  const bind = (port) => new Promise((done) => require('dgram').createSocket('udp4').bind(port, done));
  Promise.all([listen(1, '127.0.0.1'), listen(2, '0.0.0.0'), listen(3, '::'), bind(4)]).then(() => console.log('listening'));`;
/** Listens at its argument, in that address family only. Two waiting connections fill its queue. */
const SMALL_SERVER = `const options = { host: process.argv[1], port: 80, backlog: 1, ipv6Only: true };
  require('net').createServer((socket) => socket.destroy()).listen(options, () => console.log('listening'));`;

async function listening(server: Background): Promise<Background> {
  await until('the server listens', WAIT_MS, () => server.log().includes('listening'));
  return server;
}

netnsTest('the namespace and /proc both tell a wrong address from a closed port', [], async (t) => {
  const host = testbedFor(t).testbed.addHost();
  const { pid } = await listening(host.spawn([process.execPath, '-e', SERVER]));
  const namespaces = new Namespaces();
  t.teardown(() => namespaces.close());
  const { ipv4, ipv6 } = host;

  for (const place of [
    { namespaces, netns: `/run/netns/${host.namespace}`, pid: undefined },
    { namespaces, netns: '/run/netns/overlayd-test-absent', pid },
  ]) {
    const remark = async (ip: string, port: number, protocol: 'tcp' | 'udp' = 'tcp'): Promise<unknown> => {
      const socket = { ip, protocol, port };
      return (await listenerRemark(() => listenersOn(place, socket), { name: 'db', ...socket }))?.detail;
    };
    t.equal(await remark(ipv4, 1), `db listens on TCP port 1 only at 127.0.0.1, not at ${ipv4}.`);
    t.equal(await remark(ipv6, 2), `db listens on TCP port 2 only at 0.0.0.0, not at ${ipv6}.`);
    t.equal(await remark(ipv4, 4), 'No program in db listens on TCP port 4.');
    for (const accepted of [remark(ipv4, 2), remark(ipv4, 3), remark(ipv6, 3), remark(ipv4, 4, 'udp')])
      t.equal(await accepted, undefined);
    t.equal(await remark('192.0.2.1', 4), undefined, 'a namespace without the address says nothing');

    process.kill(pid, 'SIGSTOP');
    await host.exec(['bash', '--norc', '-c', `echo >/dev/tcp/${ipv4}/2; echo >/dev/udp/${ipv4}/4`]);
    t.equal(
      await remark(ipv4, 2),
      'db listens on TCP port 2, but does not accept connections: 1 is waiting.',
    );
    t.match(await remark(ipv4, 4, 'udp'), /UDP port 4, but does not read the datagrams/);
    process.kill(pid, 'SIGCONT');
    await until('the server has caught up', WAIT_MS, async () => {
      return ((await remark(ipv4, 2)) ?? (await remark(ipv4, 4, 'udp'))) === undefined;
    });
  }
});

netnsTest('an attached container on another host, whose process is unknown', [], async (t) => {
  const { a, b } = await startAttachedHosts(t);
  await a.type('overlayd networks create blue; overlayd networks create red');
  const app = await a.attach('blue', 'app');
  const api = await b.attach('blue', 'api');
  await b.attach('red', 'ledger.shop');
  const serve = (address: string): Promise<Background> =>
    listening(api.place.spawn([process.execPath, '-e', SMALL_SERVER, address]));
  const works = (): Promise<boolean> => connects(app.place, api.ip, 80);
  const explained = (args: string, text: RegExp): Promise<Fix> =>
    until(`explain ${args} says ${text}`, WAIT_MS, async () => {
      const { stdout, stderr } = await a.attempt(`overlayd explain ${args}`);
      return text.test(stdout + stderr) && new Fix(stdout + stderr, a);
    });
  const isHealthy = async (): Promise<void> => {
    await until('the client connects', WAIT_MS, works);
    await explained('app api --port 80', /\nThe packet arrives\.\n$/);
  };

  await explained('app api --port 80', /No program in api listens on TCP port 80/);
  let server = await serve('::');
  t.notOk(await works(), 'the server listens only on IPv6');
  const family = await explained('app api --port 80', /only at :: \(IPv6 only\), not at 10\./);
  await family.do(/Make the program listen on (\S+)\./, async ([, address]) => {
    await server.stop();
    server = await serve(address!);
  });
  await isHealthy();

  process.kill(server.pid, 'SIGSTOP');
  await until('connections time out', WAIT_MS, async () => !(await works()));
  const frozen = await explained('app api --port 80', /2 are waiting, and further ones time out/);
  await explained('203.0.113.7 api --port 80', /does not accept connections/);
  t.ok(await a.succeeds('overlayd explain app api --port 80'), 'the exit code is still that of the packet');
  await frozen.do(/restart the container/, async () => {
    await server.stop('SIGKILL');
    server = await serve('0.0.0.0');
  });
  await isHealthy();

  for (const [args, meant] of [
    ['app apu', 'api'],
    ['apps api', 'app'],
    ['203.0.113.7 apix', 'api'],
    ['app api.bleu', 'api.blue'],
    ['app h2x', 'h2'],
    ['app legder.shop', 'ledger.shop'],
    ['app ledger', 'ledger.shop'],
  ] as const)
    t.match(
      await a.attempt(`overlayd explain ${args}`),
      { status: 5, stderr: `(did you mean "${meant}"?)` },
      args,
    );
  t.notMatch((await a.attempt('overlayd explain app nothing')).stderr, /did you mean/);
});
