/** Twins, regained addresses and a standby's block, with a donor that runs release 0.4.0. */
import tap from 'tap';
import type { Test } from 'tap';
import type { Daemon } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { ipamApi } from '../../agent/overlay/ipam/api.ts';
import { networksApi } from '../../agent/overlay/networks/commands/api.ts';
import { AttachClient, addNamespace, interfacesOf, ipOf, resolve, startHost } from '../netns/attached.ts';
import { finding, partition } from '../netns/closed-hosts.ts';
import { testbedFor } from '../netns/cluster.ts';
import { rootTest } from '../netns/guard.ts';
import { addressOn, ownedBy } from '../netns/range-owners.ts';
import { WAIT_MS, apiOf, invite } from '../netns/tokens.ts';
import { withSoak } from '../soak.ts';
import { buildProblem, buildRelease } from './build.ts';

tap.setTimeout(1_800_000);

const RELEASE = 'a1cfed7';
const BLUE = { name: 'blue', subnets: ['10.62.0.0/24', 'fd62::/64'] };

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
    ['10.62.0.2', '10.62.0.128'],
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

for (const isReleased of withSoak([true], [false]))
  rootTest(
    `twins merge, and only a duplicate is detached, beside a host of ${isReleased ? '0.4.0' : 'this version'}`,
    testbedProblem()?.message ?? buildProblem(RELEASE),
    (t) => twinsMerge(t, isReleased ? { program: buildRelease(RELEASE) } : {}),
  );
