/** `explain` in a cluster with a host of an earlier release, which cannot trace all that a new host can. */
import type { Daemon } from '../../agent/demo/hosts.ts';
import { testbedProblem } from '../../agent/demo/testbed.ts';
import { until } from '../../agent/demo/process.ts';
import { addNamespace } from '../netns/attached.ts';
import { missing, rootTest } from '../netns/guard.ts';
import { createPoliced, startPolicyBed } from '../netns/policy-bed.ts';
import { WAIT_MS } from '../netns/tokens.ts';
import { buildProblem, buildRelease } from '../released/build.ts';

const RELEASE = '762d6c3';
const problem = testbedProblem()?.message ?? missing(['iptables']) ?? buildProblem(RELEASE);

rootTest('a published port that policy closes is not reported as open', problem, async (t) => {
  const program = buildRelease(RELEASE);
  const { testbed, daemons, start } = await startPolicyBed(t, 2);
  const [one, two] = daemons as [Daemon, Daemon];
  const old = await start(testbed.addHost(), { program, args: ['--open'] });
  const far = testbed.addHost();
  await Promise.all([one, two, old].map((daemon) => daemon.ready(2)));
  await createPoliced(one, 'front', 81, 'deny');
  for (const daemon of [one, two, old]) {
    const { host } = daemon;
    const netns = `/run/netns/${addNamespace(host, 'c').namespace}`;
    const knows = async (): Promise<boolean> =>
      (await daemon.client('networks', 'inspect', 'front')).status === 0;
    await until(`${host.name} knows the network`, WAIT_MS, knows);
    await daemon.json('attach', 'front', '--netns', netns, '--name', `on-${host.name}`, '-p', '8080:80');
  }
  const explain = (asked: Daemon, from: string, to: string, port = 8080): Promise<unknown> =>
    asked.client('explain', from, to, '--port', `${port}`, '--expect', 'allow');
  const unknown = { status: 1, stdout: /incomplete.* h3 runs a version/, stderr: /the verdict is unknown/ };
  const denied = { status: 1, stderr: /the packet is denied/ };

  t.match(await explain(one, 'on-h1', 'h3'), unknown, 'the old host has the port');
  t.match(await explain(one, '192.0.2.7', 'h3'), unknown, 'the client is outside');
  for (const to of ['h2', 'h3', '10.81.0.1'])
    t.match(await explain(one, 'on-h3', to), unknown, `the old host sends to ${to}`);
  t.match(await explain(one, 'on-h3', 'h2', 22), { status: 0 }, 'a new host knows that it publishes nothing');
  t.match(await explain(one, 'on-h1', two.host.ipv6), denied, 'the old host is not on the path');
  for (const { host } of [one, two])
    t.match(await explain(old, 'on-h1', host.ipv4), denied, `the old host asks about ${host.name}`);
  t.match(await explain(one, 'on-h1', old.host.ipv6), unknown, 'the old host has not announced the address');
  t.match(await explain(one, 'on-h1', far.ipv4, 443), { status: 0 }, 'no old host publishes the port');

  await two.process.stop('SIGKILL');
  t.match(await explain(one, 'on-h1', 'h2'), { status: 1, stdout: /h2 (is down|has stopped answering)/ });
});

const BEFORE_FIREWALLS = 'ee1ccfb';

rootTest(
  'a host of release 0.6.0 does not vouch for its firewall, and learns what that of a new host drops',
  testbedProblem()?.message ?? missing(['iptables']) ?? buildProblem(BEFORE_FIREWALLS),
  async (t) => {
    const { testbed, daemons, start } = await startPolicyBed(t, 1);
    const current = daemons[0]!;
    const old = await start(testbed.addHost(), { program: buildRelease(BEFORE_FIREWALLS) });
    const far = testbed.addHost();
    await Promise.all([current.ready(1), old.ready(1)]);
    await createPoliced(current, 'front', 81, 'off');
    await createPoliced(current, 'back', 82, 'off');
    await until(
      'h2 knows the networks',
      WAIT_MS,
      async () => (await old.client('networks', 'inspect', 'back')).status === 0,
    );
    for (const daemon of [current, old]) {
      const { host } = daemon;
      const netns = `/run/netns/${addNamespace(host, 'c').namespace}`;
      await daemon.json('attach', 'front', '--netns', netns, '--name', `on-${host.name}`, '-p', '8080:80');
      await host.exec(['iptables', '-I', 'FORWARD', '-p', 'tcp', '--dport', '80', '-j', 'DROP']);
    }
    const explain = (asked: Daemon, from: string, to: string): Promise<unknown> =>
      asked.client('explain', from, to, '--port', '8080');

    const unsure = { status: 0, stdout: /whether the firewall of h2 drops it[^]*arrives, unless/ };
    for (const from of [far.ipv4, 'on-h1', 'on-h2'])
      t.match(await explain(current, from, 'h2'), unsure, from);
    t.match(await explain(current, 'on-h2', far.ipv4), { status: 0, stdout: /the firewall of h2 decide/ });
    t.match(await explain(current, 'on-h2', '10.82.0.9'), { status: 1 }, 'an address without a container');

    t.match(await explain(old, far.ipv4, 'h1'), { status: 1, stdout: /On h1, .* drops the packet/ });
    t.match(await explain(old, 'on-h1', far.ipv4), { status: 0 });
    t.match(await explain(old, 'on-h1', 'nobody'), { status: 5 });
  },
);
