/**
 * `networks update --encrypted` beside a real host of 0.4.0, and beside a host of 0.6.0 with several packet
 * threads.
 */
import type { Daemon } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import type { NetworkDetail } from '../../agent/overlay/networks/schemas.ts';
import { AttachClient, startHost } from '../netns/attached.ts';
import { CAPTURE_PROGRAMS } from '../netns/capture.ts';
import { finding } from '../netns/closed-hosts.ts';
import { testbedFor } from '../netns/cluster.ts';
import { keyringOn, showsUnencrypted } from '../netns/encrypt-in-place.ts';
import { FAST_PATH_PROGRAMS, attach } from '../netns/fast-path-hosts.ts';
import { nft } from '../netns/gateway-host.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { reaches } from '../netns/kubernetes-nodes.ts';
import { SteadyConnections, connectionsTo, startEcho } from '../netns/steady-connections.ts';
import { WAIT_MS } from '../netns/tokens.ts';
import { buildProblem, buildRelease } from '../released/build.ts';

const RELEASE = 'a1cfed7';
const LAST_WITH_PACKET_THREADS = 'ee1ccfb';
const CUT =
  'table inet cut { chain input { type filter hook input priority -300; iifname "eth0" drop; }; chain output { type filter hook output priority -300; oifname "eth0" drop; }; }';

const problem =
  testbedProblem()?.message ??
  missing([...FAST_PATH_PROGRAMS, ...CAPTURE_PROGRAMS, 'nft']) ??
  buildProblem(RELEASE) ??
  buildProblem(LAST_WITH_PACKET_THREADS);

const create = (daemon: Daemon, name: string): Promise<NetworkDetail> =>
  daemon.json('networks', 'create', name, '--subnet', '10.81.0.0/16', '--subnet', 'fd81::/64');
const encrypt = (daemon: Daemon, name: string) => daemon.client('networks', 'update', name, '--encrypted');

function untilShows(
  daemon: Daemon,
  name: string,
  test: (network?: NetworkDetail) => unknown,
): Promise<unknown> {
  return until(`${daemon.host.name} shows the change of ${name}`, WAIT_MS, async () =>
    Boolean(test(await daemon.json<NetworkDetail>('networks', 'inspect', name).catch(() => undefined))),
  );
}

rootTest('encryption beside a host of 0.4.0', problem, async (t) => {
  const program = buildRelease(RELEASE);
  const { testbed, daemons } = testbedFor(t);
  const [host, oldHost] = [testbed.addHost(), testbed.addHost()];
  const current = await startHost(host, { args: keyringOn(host) });
  const old = await startHost(oldHost, { args: keyringOn(oldHost), program });
  daemons.push(current, old);
  await Promise.all([current.ready(1), old.ready(1)]);

  await t.test('the command is refused while that host uses the network', async (sub) => {
    await create(current, 'red');
    const { attachment } = await attach(old, 'user', 'red');
    await untilShows(current, 'red', (network) => network?.members.includes('h2'));
    sub.match(await encrypt(current, 'red'), { status: 1, stderr: /overlayd on h2 cannot encrypt/ });
    sub.has(await current.json('networks', 'inspect', 'red'), { encrypted: false });
    await new AttachClient(old.socket).detach(attachment);
    await untilShows(current, 'red', (network) => network?.uses?.length === 0);
    sub.match(await encrypt(current, 'red'), {
      status: 0,
      stdout: 'encrypted=unconfirmed',
      stderr: /h2 did not confirm/,
    });
  });

  await t.test(
    'encryption is inherited after its removal, and its own successor is reported',
    async (sub) => {
      const removeOnOld = async (): Promise<void> => {
        await untilShows(old, 'red', (network) => network?.encrypted);
        await old.json('networks', 'rm', 'red');
        await untilShows(current, 'red', (network) => network === undefined);
      };
      await removeOnOld();
      sub.has(await create(current, 'red'), { encrypted: true });
      await removeOnOld();
      sub.has(await create(old, 'red'), { encrypted: false });
      sub.match(await finding(current, /"red" is not encrypted/), { cure: /update red --encrypted/ });
    },
  );

  await t.test('it encrypts a network that it has joined and updated during a partition', async (sub) => {
    const { vni } = await create(old, 'blue');
    const server = await attach(current, 'server', 'blue');
    await startEcho(server.place);
    await nft(oldHost.namespace, CUT);
    const client = await attach(old, 'client', 'blue');
    sub.match(await encrypt(current, 'blue'), { status: 0, stderr: /h2 did not confirm/ });
    for (const option of ['mesh', 'guard=strict'])
      await old.json('networks', 'update', 'blue', '--opt', option);
    await nft(oldHost.namespace, 'delete table inet cut');
    for (const daemon of [current, old])
      await untilShows(daemon, 'blue', (network) => network?.encrypted && network.mesh);
    const connections = new SteadyConnections();
    connections.start(client.place, connectionsTo('container', server.ips.slice(0, 1)));
    sub.same(await connections.stalled(), []);
    sub.notOk(await showsUnencrypted(oldHost, vni));
    await connections.stop();
  });
});

rootTest('encryption beside a host of 0.6.0 with several packet threads', problem, async (t) => {
  const { testbed, daemons } = testbedFor(t);
  const [host, busyHost] = [testbed.addHost(), testbed.addHost()];
  const single = await startHost(host, { args: keyringOn(host) });
  const args = [...keyringOn(busyHost), '--workers', '2'];
  const busy = await startHost(busyHost, { args, program: buildRelease(LAST_WITH_PACKET_THREADS) });
  daemons.push(single, busy);
  await Promise.all([single.ready(1), busy.ready(1)]);
  const { vni } = await create(busy, 'blue');
  const user = await attach(busy, 'user', 'blue');
  await untilShows(single, 'blue', (network) => network?.members.includes('h2'));
  t.match(await encrypt(single, 'blue'), {
    status: 1,
    stderr: /on h2 has no keyring, or runs 0.6.0 or earlier with several packet threads[^]*Upgrade /,
  });

  await nft(busyHost.namespace, CUT);
  t.match(await encrypt(single, 'blue'), { status: 0, stderr: /h2 did not confirm/ });
  await nft(busyHost.namespace, 'delete table inet cut');
  await finding(busy, /"blue" is encrypted, but there are 2 packet threads, so its containers/);
  t.match(await encrypt(single, 'blue'), { stderr: /h2 did not confirm/ });

  await busy.stop();
  const upgraded = await startHost(busyHost, { args });
  daemons.push(upgraded);
  await upgraded.ready(1);
  const server = await attach(single, 'server', 'blue');
  await Promise.all([startEcho(server.place), reaches(user.place, server.ips[0]!)]);
  const connections = new SteadyConnections();
  const flows = Array.from({ length: 8 }, (_, flow) => connectionsTo(`flow ${flow}`, server.ips.slice(0, 1)));
  connections.start(user.place, flows.flat());
  t.same(await connections.stalled(), [], 'after the upgrade, its running container is connected again');
  t.notOk(await showsUnencrypted(busyHost, vni));
  await connections.stop();
});
