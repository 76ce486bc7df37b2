/** `overlayd services drain` for attached namespaces, which are on two networks and use IPv6 too. */
import type { Test } from 'tap';
import { until } from '../../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../../agent/clients/demo/testbed.ts';
import { networksApi } from '../../../agent/overlay/networks/commands/api.ts';
import { servicesApi } from '../../../agent/overlay/services/api.ts';
import { HttpTraffic, PLAIN_SERVER, streamsTo } from '../../docker/http-traffic.ts';
import { buildProblem, buildRelease } from '../../released/build.ts';
import { PREVIOUS } from '../../released/samples.ts';
import { testbedFor } from '../support/cluster.ts';
import { missing, rootTest } from '../support/guard.ts';
import { AttachClient, addNamespace, startHost } from '../support/runtimes/attached.ts';

const WAIT_MS = 60_000;
const NETWORKS = { blue: ['10.88.0.0/24', 'fd88::/64'], green: ['10.89.0.0/24'] };
const PROBLEM = testbedProblem()?.message ?? missing(['iptables', 'ip6tables', 'sysctl', 'unshare']);

rootTest('a drain moves the clients of all networks', PROBLEM, (t) => drainOld(t));
// Until 0.10.0: a host of 0.8.0 confirms nothing.
rootTest(
  'a drain moves the clients of a host of the previous release',
  PROBLEM ?? buildProblem(PREVIOUS),
  (t) => drainOld(t, buildRelease(PREVIOUS)),
);

/** `program` runs on the second host, which has the client and the new backend. */
async function drainOld(t: Test, program?: string): Promise<void> {
  const { testbed, daemons } = testbedFor(t, { cluster: program === undefined ? undefined : 'unencrypted' });
  const [h1, h2] = [testbed.addHost(), testbed.addHost()];
  daemons.push(await startHost(h1), await startHost(h2, { program }));
  await Promise.all(daemons.map((daemon) => daemon.ready(1)));
  const [a, b] = daemons.map(({ socket }) => new AttachClient(socket)) as [AttachClient, AttachClient];
  for (const [name, subnets] of Object.entries(NETWORKS))
    await a.ask(networksApi.create, { body: { name, subnets } });
  await until('h2 knows the networks', WAIT_MS, async () =>
    (await b.ask(networksApi.list)).some(({ name }) => name === 'green'),
  );

  const [old, next, client] = [addNamespace(h1, 'old'), addNamespace(h2, 'new'), addNamespace(h2, 'client')];
  const attach = async (api: AttachClient, namespace: typeof old, more = {}): Promise<void> => {
    await api.attach(namespace, { network: 'blue', interface: 'eth0', ...more });
    await api.attach(namespace, { network: 'green', interface: 'eth1', ...more });
  };
  const server = old.spawn(PLAIN_SERVER.commandOnHost('old'));
  const nextServer = next.spawn(PLAIN_SERVER.commandOnHost('new'));
  await until('the servers listen', WAIT_MS, () =>
    [server, nextServer].every((each) => each.log().includes('listening')),
  );
  await attach(a, old, { service: 'app' });
  await attach(b, client);

  const addresses = await until('the service has its virtual IPs', WAIT_MS, async () => {
    const all = (await b.ask(servicesApi.show, { parameters: { name: 'app' } })).flatMap(
      (each) => each.addresses ?? [],
    );
    return all.length === 3 && all;
  });
  const streams = addresses.flatMap((ip) => streamsTo(ip, `http://${ip.includes(':') ? `[${ip}]` : ip}/`));
  const traffic = new HttpTraffic(t, (argv) => client.spawn(argv), streams);
  await traffic.reaches('old');
  await traffic.outcomes();

  await t.rejects(a.ask(servicesApi.drain, { body: { containers: ['old', 'none'] } }), {
    message: /is named "none"/,
    exitCode: 5,
  });
  await attach(b, next, { service: 'app' });
  const drained = await daemons[0]!.client('services', 'drain', 'APP', '--network', 'blue', '-o', 'json');
  await server.stop();
  t.equal(drained.status, 0, drained.stderr);
  t.strictSame(JSON.parse(drained.stdout), {
    containers: ['old'],
    remaining: 0,
    unconfirmed: [],
    unobserved: [],
  });

  await traffic.reaches('new');
  t.strictSame((await traffic.outcomes()).failures, []);
  await traffic.stop();
  if (program !== undefined) return;

  // This client ignores the drain, and each of its connections is too short for most readings.
  const [service] = await b.ask(servicesApi.show, {
    parameters: { name: 'new' },
    query: { network: 'green' },
  });
  const url = `http://${service!.members[0]!.addresses[0]}/`;
  const late = new HttpTraffic(t, (argv) => client.spawn(argv), [
    { title: 'late', url, isKept: false, pauseMs: 100 },
  ]);
  await late.reaches('new');
  const unfinished = await daemons[1]!.client('services', 'drain', 'app', '--force', '--timeout', '5s');
  t.match(unfinished, { status: 1, stderr: /still in use/ }, 'short connections keep a drain waiting');
}
