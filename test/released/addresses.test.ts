/** Twins, regained addresses and a standby's block, with a donor of the previous release. */
import tap from 'tap';
import type { Test } from 'tap';
import type { Daemon } from '../../agent/clients/demo/hosts.ts';
import { until } from '../../agent/clients/demo/process.ts';
import { testbedProblem } from '../../agent/clients/demo/testbed.ts';
import { ipamApi } from '../../agent/overlay/ipam/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import {
  AttachClient,
  addNamespace,
  interfacesOf,
  ipOf,
  resolve,
  startHost,
} from '../netns/support/runtimes/attached.ts';
import { finding, partition } from '../netns/support/cluster/closed-hosts.ts';
import { testbedFor } from '../netns/support/cluster.ts';
import { rootTest } from '../netns/support/guard.ts';
import { addressOn, ownedBy } from '../netns/support/overlay/range-owners.ts';
import { WAIT_MS, apiOf, invite } from '../netns/support/cluster/tokens.ts';
import { withSoak } from '../soak.ts';
import { buildProblem, buildRelease } from './build.ts';
import { PREVIOUS } from './samples.ts';

tap.setTimeout(1_800_000);

const BLUE = { name: 'blue', subnets: ['10.62.0.0/24', 'fd62::/64'], encrypted: true };

async function run({ host, socket }: Daemon, name: string, ...ips: string[]) {
  const container = addNamespace(host, name);
  return { container, attachment: await new AttachClient(socket).attach(container, { name, ips }) };
}

async function twinsMerge(t: Test, donorOptions: { program?: string }): Promise<void> {
  const { testbed, daemons } = testbedFor(t);
  const start = async (args: string[], options = {}): Promise<Daemon> => {
    const daemon = await startHost(testbed.addHost(), { join: [], open: false, args, ...options });
    daemons.push(daemon);
    await daemon.ready(daemons.length - 1);
    return daemon;
  };
  const donor = await start(['--init'], donorOptions);
  const current = await start(['--join', (await invite(donor)).token]);
  await ownedBy(current, ['h1', 'h2']);

  partition('add', [donor.host], [current.host]);
  await apiOf(donor).ask(networksApi.create, { body: BLUE });
  const db = await run(donor, 'db');
  await apiOf(current).ask(networksApi.create, { body: BLUE });
  const web = await run(current, 'web');
  const rival = await run(current, 'rival', ipOf(db.attachment));
  t.strictSame(
    [ipOf(db.attachment), ipOf(web.attachment)],
    ['10.62.0.2', '10.62.0.192'],
    'twins start apart',
  );
  partition('del', [donor.host], [current.host]);

  t.match(await finding(current, /rival.*another container has its address 10\.62\.0\.2\b/), {
    severity: 'error',
  });
  await until('the duplicate has ended', WAIT_MS, () => interfacesOf(rival.container).length === 0);
  await until('h2 owns the addresses of its container', WAIT_MS, async () => {
    const { collisions } = await apiOf(current).ask(ipamApi.ranges, { parameters: { name: 'blue' } });
    return collisions.length === 0;
  });
  for (const [from, to] of [
    [web, db],
    [db, web],
  ] as const) {
    const { name } = to.attachment;
    await until(
      `${name} resolves`,
      WAIT_MS,
      async () => (await resolve(from.container, '10.62.0.1', name)) === ipOf(to.attachment),
    );
    for (const ip of [ipOf(to.attachment), ipOf(to.attachment, 6)])
      await until(
        `${ip} answers`,
        WAIT_MS,
        async () => (await from.container.exec(['ping', '-nc1', '-W1', ip])).status === 0,
      );
  }

  await donor.stop('SIGKILL');
  t.equal(await addressOn(current), '10.42.240.1/16', 'the standby starts a container alone');
}

/** Until 0.10.0: an open cluster of the previous release has leases. */
async function leasesEnd(t: Test, program: string): Promise<void> {
  const { testbed, daemons } = testbedFor(t, { cluster: 'open' });
  const hosts = [testbed.addHost(), testbed.addHost()] as const;
  const start = async (index: 0 | 1, options = {}): Promise<Daemon> => {
    const daemon = await startHost(hosts[index], { join: [hosts[1 - index]!], ...options });
    daemons.push(daemon);
    return daemon;
  };
  const [creator, other] = await Promise.all([start(0, { program }), start(1, { program })]);
  await Promise.all([creator.ready(1), other.ready(1)]);
  const addresses = [await addressOn(creator), await addressOn(other)];

  await other.stop();
  const upgraded = await start(1);
  t.match(await finding(upgraded, /cannot share a subnet with the address leases of h1$/), {
    severity: 'error',
    cure: 'Stop overlayd on h1, upgrade it, and start it again.',
  });
  t.match(await upgraded.client('docker-command', 'overlay'), {
    status: 1,
    stderr: /waits for h1, which may have taken its ranges over.*Stop overlayd on h1, upgrade it/s,
  });

  await creator.stop();
  await finding(upgraded, /waits for h1, which may have taken its ranges over/);
  const last = await start(0);
  await last.ready(1);
  addresses.push(await addressOn(last), await addressOn(upgraded));
  t.equal(new Set(addresses).size, 4);
  await ownedBy(upgraded, ['h1', 'h2']);
  t.notMatch(last.log() + upgraded.log(), /taken over/);
}

rootTest(
  'an upgraded host shares no addresses with leases, and names the upgrade',
  testbedProblem()?.message ?? buildProblem(PREVIOUS),
  (t) => leasesEnd(t, buildRelease(PREVIOUS)),
);

for (const isReleased of withSoak([true], [false]))
  rootTest(
    `twins merge, and only a duplicate is detached, beside a host of ${isReleased ? 'the previous release' : 'this version'}`,
    testbedProblem()?.message ?? buildProblem(PREVIOUS),
    (t) => twinsMerge(t, isReleased ? { program: buildRelease(PREVIOUS) } : {}),
  );
