/** A service that prefers the same host beside a host of 0.7.0, and over a downgrade and an upgrade. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Daemon, Host } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { allKnown, testbedFor } from '../netns/cluster.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { WAIT_MS, startServer } from '../netns/mesh-owners.ts';
import {
  DAEMON_ARGS,
  PORT,
  PREFER,
  attach,
  backendsAt,
  untilBackends,
  untilListed,
} from '../netns/same-host.ts';
import { buildProblem, buildRelease } from './build.ts';
import { REFUSED_FILE } from './restored.ts';

const RELEASE = '176d79d';
const MESH_PORT = 8080;

rootTest(
  'a host of 0.7.0 ignores the preference, and opens the state files that contain it',
  testbedProblem()?.message ?? buildProblem(RELEASE) ?? missing(['iptables']),
  async (t) => {
    const released = { args: DAEMON_ARGS, program: buildRelease(RELEASE) };
    const current = { args: DAEMON_ARGS };
    const { testbed, daemons } = testbedFor(t);
    const [h1, h2, outside] = [testbed.addHost(), testbed.addHost(), testbed.addHost()];
    const [a, b] = [h1.startDaemon(current), h2.startDaemon(released)];
    daemons.push(a, b);
    await Promise.all(daemons.map((daemon) => allKnown(daemon, 2)));
    await a.json('networks', 'create', 'blue', '--opt', 'mesh');

    const flags = ['--service', 'web', '-p', `${MESH_PORT}:${PORT}`];
    const web1 = await attach(a, 'web-1', ...flags, ...PREFER);
    const web2 = await attach(b, 'web-2', ...flags);
    const { namespace: client1 } = await attach(a, 'client-1');
    const { namespace: client2 } = await attach(b, 'client-2');
    await startServer(h1, 'web-1', PORT, web1.namespace.namespace);
    await startServer(h2, 'web-2', PORT, web2.namespace.namespace);
    const { addresses: [vip = ''] = [] } = await untilListed(a);

    const restart = async (host: Host, options: typeof current): Promise<Daemon> => {
      const index = daemons.findIndex((daemon) => daemon.host === host);
      await daemons[index]!.stop();
      const daemon = host.startDaemon(options);
      daemons[index] = daemon;
      await allKnown(daemon, 2);
      await untilListed(daemon);
      return daemon;
    };

    await t.test('side by side', async (sub) => {
      await untilBackends('web-1 web-2', client2, vip);
      await untilBackends('web-1 web-2', outside, h2.ipv4, MESH_PORT);
      sub.equal(await backendsAt(client1, vip), 'web-1');
      sub.equal(await backendsAt(outside, h1.ipv4, MESH_PORT), 'web-1');
    });

    await t.test('an upgraded host prefers its own backend, which declares nothing', async (sub) => {
      sub.notMatch((await restart(h2, current)).log(), REFUSED_FILE);
      await untilBackends('web-2', client2, vip);
    });

    await t.test("0.7.0 reads the preference among another host's names", async (sub) => {
      const names = join(h2.scratch, 'state', 'names.json');
      await until('it is stored', WAIT_MS, () => readFileSync(names, 'utf8').includes('prefersSameHost'));
      sub.notMatch((await restart(h2, released)).log(), REFUSED_FILE);
      await untilBackends('web-1 web-2', client2, vip);
    });

    await t.test('a backend keeps its preference over a downgrade and an upgrade', async (sub) => {
      sub.notMatch((await restart(h1, released)).log(), REFUSED_FILE);
      await untilBackends('web-1 web-2', client1, vip);

      const upgraded = await restart(h1, current);
      sub.notMatch(upgraded.log(), REFUSED_FILE);
      sub.match(await untilListed(upgraded), { prefer: 'same-host' });
      sub.equal(await backendsAt(client1, vip), 'web-1');
    });
  },
);
