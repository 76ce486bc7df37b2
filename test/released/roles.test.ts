/** A host of release 0.4.0 prevents the first worker, and can neither join nor start after it. */
import tap from 'tap';
import type { Test } from 'tap';
import { clusterApi } from '../../agent/cluster/enrolment/api.ts';
import type { Daemon } from '../../agent/demo/hosts.ts';
import { until } from '../../agent/demo/process.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { together } from '../netns/closed-hosts.ts';
import { testbedFor } from '../netns/cluster.ts';
import { rootTest } from '../netns/guard.ts';
import { WAIT_MS, apiOf, clusterOf, invite, startAlone } from '../netns/tokens.ts';
import { buildProblem, buildRelease } from './build.ts';

tap.setTimeout(900_000);

const RELEASE = 'a1cfed7';

const joinError = (daemon: Daemon, what: RegExp): Promise<unknown> =>
  until(`${daemon.host.name} says ${what}`, WAIT_MS, async () =>
    what.test((await clusterOf(daemon)).joining?.error ?? ''),
  );

async function gate(t: Test): Promise<void> {
  const { testbed, daemons } = testbedFor(t);
  const released = { program: buildRelease(RELEASE) };
  const [first, second, third, fourth] = [
    testbed.addHost(),
    testbed.addHost(),
    testbed.addHost(),
    testbed.addHost(),
  ];
  const admin = await startAlone(daemons, first, ['--init']);
  let member = await startAlone(daemons, second, ['--join', (await invite(admin)).token], released);
  await together([admin, member]);
  const restart = async (options = {}): Promise<void> => {
    await member.stop();
    member = await startAlone(daemons, second, [], options);
    await together([admin, member]);
  };

  for (const args of [
    ['invite', '--worker'],
    ['peers', 'demote', 'h2'],
  ])
    t.match(await admin.client(...args), { status: 1, stderr: /not seen a version with roles on h2/ });

  await restart();
  const { token, issuers } = await invite(admin, { worker: true, reusable: true, ttlSeconds: 3_600 });
  t.same(issuers, ['h1', 'h2']);

  // The downgraded host has had the secret, and the inviter offers it again in each SYNC.
  await restart(released);
  const worker = await startAlone(daemons, third, ['--join', token]);
  await joinError(worker, /h2 has not announced a version with roles.*does not know the token/);
  t.equal((await clusterOf(member)).members, 2, 'the downgraded issuer admits nobody');

  await member.stop();
  member = await startAlone(daemons, second);
  await together([admin, member, worker]);
  t.match(await clusterOf(worker), { role: 'worker', allowedNetworks: ['*'] });
  t.match(
    await apiOf(admin).ask(clusterApi.setRole, { body: { name: 'h2', role: 'worker', allowedNetworks: [] } }),
    {
      changed: true,
      unconfirmed: { length: 0 },
    },
  );

  const newcomer = await startAlone(daemons, fourth, ['--join', (await invite(admin)).token], released);
  await joinError(newcomer, /UPGRADE-OVERLAYD.*0\.5\.0/);

  await member.stop();
  await t.rejects(startAlone([], second, [], released), /cluster\.json is damaged/);
  member = await startAlone(daemons, second);
  await together([admin, member, worker]);
  t.match(await clusterOf(member), { role: 'worker' }, 'the failed downgrade has changed nothing');
}

rootTest('a host of 0.4.0 cannot undermine roles', testbedProblem()?.message ?? buildProblem(RELEASE), gate);
