/** A host that runs a release shares networks whose gateway is the default address, or that have none. */
import type { Host } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import type { NetworkDetail } from '../../agent/overlay/networks/schemas.ts';
import { isAnswered } from '../netns/answers.ts';
import { allKnown, testbedFor } from '../netns/cluster.ts';
import { DriverCalls } from '../netns/driver-containers.ts';
import { Sandbox } from '../netns/driver-sandbox.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { buildProblem, buildRelease } from './build.ts';

const NETWORKS = [
  { name: 'overlay', prefix: '10.42.', createdOn: undefined, args: [] },
  { name: 'new', prefix: '10.51.', createdOn: 0, args: [] },
  { name: 'old', prefix: '10.52.', createdOn: 1, args: [] },
  { name: 'none', prefix: '10.53.', createdOn: 0, args: ['--gateway', 'none'] },
] as const;

const RELEASE = '44cb0b2';
const problem = testbedProblem()?.message ?? missing(['iptables', 'ping']) ?? buildProblem(RELEASE);

rootTest('default gateways beside a released host', problem, async (t) => {
  const program = buildRelease(RELEASE);
  const { testbed, daemons } = testbedFor(t);
  const hosts: Host[] = [testbed.addHost(), testbed.addHost()];
  const drivers = hosts.map((host) => new DriverCalls(host));
  for (const [i, host] of hosts.entries())
    daemons.push(
      host.startDaemon({
        args: ['--docker-plugin', drivers[i]!.socket],
        program: i === 1 ? program : undefined,
      }),
    );
  await Promise.all(daemons.map((daemon) => allKnown(daemon, 2)));

  for (const { name, prefix, createdOn, args } of NETWORKS) {
    const subnet = `${prefix}0.0/16`;
    if (createdOn !== undefined)
      await daemons[createdOn]!.json('networks', 'create', name, '--subnet', subnet, ...args);
    const run = async (i: number) => {
      const isKnown = async (): Promise<boolean> =>
        (await daemons[i]!.status()).networks.some((each) => each.name === name);
      await until(`${hosts[i]!.name} knows ${name}`, 30_000, isKnown);
      const sandbox = new Sandbox(hosts[i]!, drivers[i]!);
      return { place: sandbox.place, ...(await sandbox.join(await drivers[i]!.createNetwork(name, subnet))) };
    };
    const [current, released] = [await run(0), await run(1)];
    t.same([current.gateways, released.gateways], [name === 'none' ? [] : [`${prefix}0.1`], []], name);
    t.ok(await isAnswered(current.place, released.ips[0]!));
    t.ok(await isAnswered(released.place, current.ips[0]!));
    if (name !== 'none') t.ok(await isAnswered(current.place, hosts[0]!.ipv4), 'the gateway works');
    for (const daemon of daemons)
      t.same((await daemon.json<NetworkDetail>('networks', 'inspect', name)).conflicts, []);
  }
});
