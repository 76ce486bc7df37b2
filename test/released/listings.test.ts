/** Listings beside a released host, which answers no listing requests. */
import tap from 'tap';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import type { FdbEntry } from '../../agent/overlay/networks/schemas.ts';
import { testbedFor } from '../netns/cluster.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { buildProblem, buildRelease } from './build.ts';

tap.setTimeout(600_000);

const BLUE = ['--network', 'name=blue,vni=100,subnet=10.50.0.0/16,tap=tap0'];

rootTest(
  'the containers of a released host are reported as missing, until a current host can list them',
  testbedProblem()?.message ?? buildProblem('44cb0b2') ?? missing(['ping']),
  async (t) => {
    const program = buildRelease('44cb0b2');
    const { testbed, daemons } = testbedFor(t);
    const released = testbed.addHost().startDaemon({ program, args: BLUE });
    const asker = testbed.addHost().startDaemon();
    daemons.push(released, asker);
    await Promise.all(daemons.map((daemon) => daemon.ready(1)));
    const machine = released.host.addContainer({ ipv4: '10.50.0.9' });
    await until('the released host names its machine', 30_000, async () => {
      await machine.exec(['ping', '-c1', '-W1', '10.50.0.10']);
      return (await released.client('services', 'join', 'web', machine.ipv4, '--as', 'vm')).status === 0;
    });
    await until('the current host says what it cannot list', 30_000, async () =>
      /"blue" on h1 are not listed: .*older version/.test((await asker.client('containers')).stderr),
    );

    daemons.push(testbed.addHost().startDaemon({ args: BLUE }));
    await until(
      'the third host lists the machine',
      60_000,
      async () => (await asker.json<FdbEntry[]>('containers', 'vm')).length > 0,
    );
    t.match(await asker.client('services', 'inspect', 'web'), { status: 0, stdout: /vm +h1 /, stderr: /^$/ });
  },
);
