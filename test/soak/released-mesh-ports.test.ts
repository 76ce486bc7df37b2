/** Mesh ports beside released hosts, and the upgrade of a host whose program has a mesh port's number. */
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { testbedFor } from '../netns/cluster.ts';
import { publishEarly } from '../netns/early-ports.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { WAIT_MS, serverAt, startBackend, startServer, tracesOf } from '../netns/mesh-owners.ts';
import { buildProblem, buildRelease } from '../released/build.ts';

rootTest(
  'a host of 0.4.0 opens a range, is named as unknown, and keeps a port for its program once upgraded',
  testbedProblem()?.message ?? buildProblem('a1cfed7') ?? missing(['iptables', 'ss']),
  async (t) => {
    const { testbed, daemons } = testbedFor(t);
    const args = ['--ip-forward', 'on'];
    const server = testbed.addHost().startDaemon({ args });
    const [home, client] = [testbed.addHost(), testbed.addHost()];
    const released = home.startDaemon({ args, program: buildRelease('a1cfed7') });
    daemons.push(server, released);
    await Promise.all(daemons.map((daemon) => daemon.ready(1)));
    await startBackend(server);
    const sshd = await startServer(home, 'sshd', 22);
    t.match(await server.json('services', 'publish', 'git', '20-23:78-81'), {
      length: 4,
      0: { closedOn: undefined, unknownOn: [{ host: 'h2', reason: 'older-version' }] },
    });
    t.equal(await serverAt(client, home, 23), 'git');
    t.match(await server.client('doctor', '--all'), {
      status: 1,
      stdout: /was not checked: it runs an older version of overlayd\n +On h2\n/,
    });

    await released.stop();
    const upgraded = (daemons[1] = home.startDaemon({ args }));
    await upgraded.ready(1);
    await sshd.stop();
    await server.client('services', 'publish', 'git', '24:81');
    await until('a later port is open', WAIT_MS, async () => (await tracesOf(home, 24)).length > 1);
    t.same(await tracesOf(home, 22), []);
    t.equal(await serverAt(client, home, 23), 'git');
  },
);

rootTest(
  'a host of 0.7.0 opens a port that was published before its container',
  testbedProblem()?.message ?? buildProblem('176d79d') ?? missing(['iptables', 'ss']),
  async (t) => {
    const { testbed, daemons } = testbedFor(t);
    const args = ['--ip-forward', 'on'];
    const own = testbed.addHost().startDaemon({ args });
    const released = testbed.addHost().startDaemon({ args, program: buildRelease('176d79d') });
    daemons.push(own, released);
    await Promise.all(daemons.map((daemon) => daemon.ready(1)));

    await publishEarly(t, own, released, testbed.addHost());
  },
);
